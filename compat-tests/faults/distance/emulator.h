/* What the two emulators, links.c and disk.c, have in common. emulator.py compiles and starts them.
 *
 * Their arguments are file descriptors. The first is shared memory with settings and counters.
 *
 * Always true: times are nanoseconds of CLOCK_MONOTONIC, and an emulator exits when its standard input closes. */
#define _GNU_SOURCE
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

/* Returns when one of `fds` is readable, or after `time`. fds[0] is the standard input. */
static void wait_for(struct pollfd *fds, int count, int64_t time) {
    if (time < 0) time = 0;
    ppoll(fds, count, &(struct timespec){time / SECOND, time % SECOND}, NULL);
    if (fds[0].revents) exit(0);
}

static void *map(size_t size, int flags, int fd) {
    void *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, flags, fd, 0);
    if (memory == MAP_FAILED) {
        perror("emulator: mmap");
        exit(1);
    }
    return memory;
}
