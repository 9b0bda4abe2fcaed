/* Opens a library as a language runtime would, and resolves all of its imports. Usage: load LIBRARY SYMBOL */
#include <dlfcn.h>
#include <stdio.h>

int main(int argc, char **argv)
{
    void *library;
    if (argc != 3) {
        return 2;
    }
    library = dlopen(argv[1], RTLD_NOW);
    if (library == NULL || dlsym(library, argv[2]) == NULL) {
        fprintf(stderr, "%s\n", dlerror());
        return 1;
    }
    return 0;
}
