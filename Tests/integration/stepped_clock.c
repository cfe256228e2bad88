/* Preloaded into programs: their wall clock is ahead by the seconds in the file CLOCK_STEPS, 8 bytes that may change while they run.
 * While the next 8 bytes are not zero, it stands still at that second. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const volatile long long *seconds;

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("CLOCK_STEPS"), O_RDONLY);

    seconds = mmap(NULL, 2 * sizeof *seconds, PROT_READ, MAP_SHARED, file, 0);
    if (seconds == MAP_FAILED) abort();
    close(file);
}

static long long stopped_at(void) {
    return seconds == NULL ? 0 : seconds[1];
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    long long stopped = stopped_at();
    int result;

    if (real == NULL) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME && seconds != NULL) time->tv_sec += *seconds;
    if (result == 0 && clock == CLOCK_REALTIME && stopped != 0) *time = (struct timespec){stopped, 0};
    return result;
}

/* The kernel waits by the true clock: with one that stands still, a thread that sleeps would spin. Times of the wall
 * clock are told by their size. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *until) {
    long long stopped = stopped_at();
    struct timespec truly = *until;

    if (until->tv_sec < 1000000000) return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, until);
    if (stopped != 0) truly.tv_sec += time(NULL) + 1 - stopped;
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &truly);
}
