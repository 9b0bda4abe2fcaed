/* Loads plugin.c, and ends it in a way that is specific to Windows: host unload|exit */
#include <stdlib.h>
#include <string.h>
#include <windows.h>

int main(int argc, char **argv)
{
    HMODULE plugin = LoadLibraryA("c-plugin.dll");
    if (argc != 2 || plugin == NULL) {
        return 2;
    }
    ((void (*)(void))GetProcAddress(plugin, "start"))();
    if (strcmp(argv[1], "unload") == 0) {
        FreeLibrary(plugin);
        /* The client's thread still runs the plugin's code. */
        return GetModuleHandleA("c-plugin.dll") == NULL;
    }
    return 0;
}
