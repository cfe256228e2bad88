/* Preloaded into daemons: the clock that stands still while a machine is suspended is behind by the nanoseconds in
 * the file named by TIME_SUSPENDED, 8 bytes that change only while the daemon is stopped. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL

static const long long none;
static const volatile long long *suspended = &none;

__attribute__((constructor)) static void map_file(void) {
    int file = open(getenv("TIME_SUSPENDED"), O_RDONLY);

    suspended = mmap(NULL, sizeof *suspended, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

static struct timespec moved(struct timespec time, long long nanoseconds) {
    nanoseconds += time.tv_sec * SECOND + time.tv_nsec;
    return (struct timespec){nanoseconds / SECOND, nanoseconds % SECOND};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    long long behind;

    if (real == NULL) real = dlsym(RTLD_NEXT, "clock_gettime");
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_MONOTONIC_COARSE) return real(clock, time);
    /* The daemon may be stopped between the two. */
    do {
        behind = *suspended;
        real(clock, time);
    } while (behind != *suspended);
    *time = moved(*time, -behind);
    return 0;
}

/* The kernel waits by the true clock. Times of the wall clock are told by their size. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *until) {
    struct timespec later;

    if (until->tv_sec > SECOND) return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, until);
    later = moved(*until, *suspended);
    return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &later);
}
