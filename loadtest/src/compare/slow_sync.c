// Preloaded into a server: replaces every sync by a wait of 1 ms, as if the server had such a disk to itself.
#include <unistd.h>

int fdatasync(int file) {
    (void)file;
    usleep(1000);
    return 0;
}

int fsync(int file) { return fdatasync(file); }
