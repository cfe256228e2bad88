/* Preloaded into daemons: fsync and fdatasync of files below a directory wait for as long as the file
 * named by STALL_CONTROL names that directory, or for the milliseconds on its second line. While the
 * file named by SLOW_LOGS exists, pwritev, by which logs are written, takes 2 MB a second. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

static void wait_while_stalled(int file) {
    const char *control = getenv("STALL_CONTROL");
    char link[64], path[4096], prefix[4096];
    ssize_t length;

    if (control == NULL) return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    length = readlink(link, path, sizeof path - 1);
    if (length <= 0) return;
    path[length] = 0;
    for (;;) {
        int source = open(control, O_RDONLY | O_CLOEXEC);
        if (source < 0) return;
        length = read(source, prefix, sizeof prefix - 1);
        close(source);
        if (length <= 0) return;
        prefix[length] = 0;
        char *delay = strchr(prefix, '\n');
        if (delay != NULL) *delay++ = 0;
        if (strncmp(path, prefix, strlen(prefix)) != 0) return;
        if (delay != NULL) {
            usleep((useconds_t)atoi(delay) * 1000);
            return;
        }
        usleep(5000);
    }
}

int fdatasync(int file) {
    static int (*real)(int);
    if (real == NULL) real = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    wait_while_stalled(file);
    return real(file);
}

int fsync(int file) {
    static int (*real)(int);
    if (real == NULL) real = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    wait_while_stalled(file);
    return real(file);
}

ssize_t pwritev(int file, const struct iovec *parts, int count, off_t offset) {
    static ssize_t (*real)(int, const struct iovec *, int, off_t);
    const char *slow = getenv("SLOW_LOGS");
    ssize_t left = 0;

    if (real == NULL) real = dlsym(RTLD_NEXT, "pwritev");
    for (int part = 0; part < count; part++) left += parts[part].iov_len;
    for (; left > 0 && slow != NULL && access(slow, F_OK) == 0; left -= 20000) usleep(10000);
    return real(file, parts, count, offset);
}
