/* What a native launcher, such as Commons Daemon's jsvc, does to its JVM. Java has no API for it. */
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

void Java_Host_closeStandardDescriptors(void) {
    for (int descriptor = 0; descriptor <= 2; descriptor++) close(descriptor);
}

void Java_Host_redirectStandardDescriptors(void) {
    int null = open("/dev/null", O_RDWR);
    for (int descriptor = 0; descriptor <= 2; descriptor++) {
        if (dup2(null, descriptor) < 0 || write(descriptor, "output\n", 7) < 0) abort();
    }
}

void Java_Host_dropPrivileges(void) {
    if (setgid(65534) != 0 || setuid(65534) != 0) abort();
}
