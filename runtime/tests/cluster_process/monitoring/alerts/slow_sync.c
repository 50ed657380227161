// Preloaded into a node: each sync takes 800 ms longer while the file SLOW_WHILE exists.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access(getenv("SLOW_WHILE"), F_OK) == 0) {
        usleep(800 * 1000);
    }
    return syscall(SYS_fdatasync, file);
}
