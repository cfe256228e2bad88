// Listed in /etc/ld.so.preload of a lab machine, it appends the command line of every program that
// starts there to /var/log/commands. Sampling /proc would miss the short-lived ones.

#include <fcntl.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

__attribute__((constructor)) static void log_command(int count, char **arguments) {
    int log = open("/var/log/commands", O_WRONLY | O_APPEND | O_CLOEXEC);
    if (log < 0) return;
    for (int index = 0; index < count; index++) {
        struct iovec parts[] = {
            {arguments[index], strlen(arguments[index])}, {index + 1 < count ? " " : "\n", 1}};
        if (writev(log, parts, 2) < 0) break;
    }
    close(log);
}
