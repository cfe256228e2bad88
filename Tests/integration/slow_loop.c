// Preloaded into a daemon, it delays each turn of the event loop, like a performance regression.
#include <stddef.h>
#include <sys/epoll.h>
#include <unistd.h>

int epoll_wait(int descriptor, struct epoll_event *events, int count, int timeout) {
    int ready = epoll_pwait(descriptor, events, count, timeout, NULL);
    if (ready > 0) usleep(250 * 1000);
    return ready;
}
