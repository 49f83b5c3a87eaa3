/* For LD_PRELOAD: each sync takes SYNC_MS milliseconds longer. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

int fsync(int file) {
    usleep(SYNC_MS * 1000);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    usleep(SYNC_MS * 1000);
    return syscall(SYS_fdatasync, file);
}

ssize_t pwritev2(int file, const struct iovec *parts, int count, off_t position, int flags) {
    if (flags & RWF_DSYNC) usleep(SYNC_MS * 1000);
    return syscall(SYS_pwritev2, file, parts, count, position, 0L, flags);
}
