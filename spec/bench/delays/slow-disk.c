// For LD_PRELOAD: each sync, and each write to a file with O_DSYNC, takes at least the delay.
#include "delay.h"
#include <dlfcn.h>
#include <sys/uio.h>

#define SLOW(type, name, parameters, arguments, syncs)                                     \
  type name parameters {                                                                   \
    static type(*real) parameters;                                                         \
    if (!real) real = dlsym(RTLD_NEXT, #name);                                             \
    if (!delay_us || *delay_us == 0 || !(syncs)) return real arguments;                    \
    struct timespec end = timespec_of(now_us() + *delay_us);                               \
    type result = real arguments;                                                          \
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) continue; \
    return result;                                                                         \
  }

static int is_synced(int fd) {
  int flags = fcntl(fd, F_GETFL);
  return flags >= 0 && (flags & O_DSYNC);
}

SLOW(int, fsync, (int fd), (fd), 1)
SLOW(int, fdatasync, (int fd), (fd), 1)
SLOW(ssize_t, write, (int fd, const void *bytes, size_t n), (fd, bytes, n), is_synced(fd))
SLOW(ssize_t, writev, (int fd, const struct iovec *parts, int n), (fd, parts, n), is_synced(fd))
SLOW(ssize_t, pwrite, (int fd, const void *bytes, size_t n, off_t at), (fd, bytes, n, at), is_synced(fd))
SLOW(ssize_t, pwrite64, (int fd, const void *bytes, size_t n, off64_t at), (fd, bytes, n, at), is_synced(fd))
SLOW(ssize_t, pwritev, (int fd, const struct iovec *parts, int n, off_t at), (fd, parts, n, at), is_synced(fd))
SLOW(ssize_t, pwritev64, (int fd, const struct iovec *parts, int n, off64_t at), (fd, parts, n, at), is_synced(fd))
