// In C, since Swift does not see the calls of glibc that this takes.
#define _GNU_SOURCE
#include "console.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <string.h>
#include <unistd.h>

// `ends`: the child's standard input, output and error.
static int spawn(const char *name, const char *argument, const int ends[3], pid_t *pid) {
    static const char libraries[] = "LD_LIBRARY_PATH=";
    char *environment[] = {NULL, NULL};
    for (char **entry = environ; *entry; entry++) {
        if (strncmp(*entry, libraries, sizeof libraries - 1) == 0) environment[0] = *entry;
    }
    sigset_t none, all;
    sigemptyset(&none);
    sigfillset(&all);
    posix_spawnattr_t attributes;
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setsigdefault(&attributes, &all);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);

    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    int error = 0;
    for (int number = 0; number < 3 && !error; number++) {
        error = posix_spawn_file_actions_adddup2(&actions, ends[number], number);
    }
    // Also what a library has opened without O_CLOEXEC.
    if (!error) error = posix_spawn_file_actions_addclosefrom_np(&actions, 3);
    char *words[] = {(char *)name, (char *)argument, NULL};
    if (!error) error = posix_spawn(pid, "/proc/self/exe", &actions, &attributes, words, environment);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    return error;
}

int rangekeeper_start_child(const char *name, const char *argument, struct rangekeeper_child *child) {
    int own[3], other[3], made = 0, error = 0;
    for (; made < 3; made++) {
        int ends[2];
        if (pipe2(ends, O_CLOEXEC) != 0) {
            error = errno;
            break;
        }
        own[made] = ends[made == STDIN_FILENO];
        other[made] = ends[made != STDIN_FILENO];
        fcntl(own[made], F_SETFL, O_NONBLOCK);
    }
    pid_t pid = 0;
    if (!error) error = spawn(name, argument, other, &pid);
    for (int number = 0; number < made; number++) {
        close(other[number]);
        if (error) close(own[number]);
    }
    if (!error) *child = (struct rangekeeper_child){pid, own[0], own[1], own[2]};
    return error;
}
