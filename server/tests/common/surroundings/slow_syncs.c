// Preloaded into a member to delay its syncs; see slow_syncs.rs.

#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long long now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

// The delay in milliseconds is the size of a file: that changes atomically, and is read without a file descriptor.
static void delay(void) {
    const char *path = getenv("SLOW_SYNCS_FILE");
    long long start_us = now_us();
    struct stat file;
    while (path && stat(path, &file) == 0 && now_us() - start_us < file.st_size * 1000LL) {
        usleep(2000);
    }
}

int fsync(int fd) {
    delay();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay();
    return syscall(SYS_fdatasync, fd);
}
