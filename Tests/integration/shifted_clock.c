/* Preloaded into daemons: their wall clock is ahead by the nanoseconds in CLOCK_SHIFT. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/time.h>
#include <time.h>

#define SECOND 1000000000LL

static struct timespec shifted(struct timespec time, int sign) {
    const char *shift = getenv("CLOCK_SHIFT");
    long long moved = time.tv_sec * SECOND + time.tv_nsec + (shift == NULL ? 0 : sign * atoll(shift));

    return (struct timespec){moved / SECOND, moved % SECOND};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    int result;

    if (real == NULL) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) *time = shifted(*time, 1);
    return result;
}

/* The kernel waits by the true clock: with one that is behind, a thread that sleeps would spin. Times of the wall
 * clock are told by their size. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *until) {
    struct timespec truly;

    if (until->tv_sec < SECOND) return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, until);
    truly = shifted(*until, -1);
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &truly);
}

/* The C library answers these without the function above, and OpenSSL judges certificates by them. */
time_t time(time_t *seconds) {
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    if (seconds != NULL) *seconds = now.tv_sec;
    return now.tv_sec;
}

int gettimeofday(struct timeval *restrict value, void *restrict zone) {
    struct timespec now;

    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    value->tv_sec = now.tv_sec;
    value->tv_usec = now.tv_nsec / 1000;
    return 0;
}
