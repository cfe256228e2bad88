/* Preloaded into daemons: threads read no file for as long as the file named by STALL_THREADS has a part of
 * their name. It stands for work that takes them very long. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

static int is_stalled(void) {
    char name[16] = "", part[16] = "";
    int file = open(getenv("STALL_THREADS"), O_RDONLY | O_CLOEXEC);
    ssize_t length;

    if (file < 0) return 0;
    length = read(file, part, sizeof part - 1);
    close(file);
    prctl(PR_GET_NAME, name);
    return length > 0 && strstr(name, part) != NULL;
}

ssize_t pread(int file, void *target, size_t count, off_t offset) {
    static ssize_t (*real)(int, void *, size_t, off_t);
    if (real == NULL) real = dlsym(RTLD_NEXT, "pread");
    while (is_stalled()) usleep(5000);
    return real(file, target, count, offset);
}

ssize_t pread64(int file, void *target, size_t count, off64_t offset) {
    return pread(file, target, count, offset);
}
