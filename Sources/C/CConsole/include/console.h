// The files of dashboards/console, as they were when the program was built, and the start of the process that makes a
// forecast; imported only by ControllerRuntime.
#pragma once
#include <stddef.h>
#include <sys/types.h>

struct rangekeeper_console_file {
    const char *name;
    const char *type;
    const unsigned char *bytes;
    size_t count;
};

// From 0 on; NULL behind the last one.
const struct rangekeeper_console_file *rangekeeper_console_file(size_t number);

// The parent's ends of the pipes to a child's standard input, output and error. They never block.
struct rangekeeper_child {
    pid_t pid;
    int input;
    int output;
    int error;
};

// Starts the running program once more, also if its file was replaced since. The child has no descriptor but its three
// pipes, no signal blocked or ignored, and of the environment only where libraries are. Returns 0 or an errno.
int rangekeeper_start_child(const char *name, const char *argument, struct rangekeeper_child *child);
