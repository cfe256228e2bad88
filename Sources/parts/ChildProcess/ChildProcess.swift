// Starts a program that inherits no descriptors, and captures its standard output.

import CGlibcExtras
import Glibc
import KVBase

/// The caller reaps the process and closes the pipe.
public struct ChildProcess {
    /// Also the ID of its process group, so that a signal can reach its children too.
    public let pid: pid_t
    /// A non-blocking pipe.
    public let output: Int32

    /// `words`: the program, which is looked up in PATH, and its arguments.
    public init(_ words: [String]) throws(DatabaseError) {
        var ends: [Int32] = [0, 0]
        guard rk_pipe2(&ends, O_CLOEXEC) == 0 else {
            throw DatabaseError(.unavailable, "cannot start: \(String(cString: strerror(errno)))")
        }
        defer { close(ends[1]) }
        _ = fcntl(ends[0], F_SETFL, O_NONBLOCK)
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        posix_spawn_file_actions_adddup2(&actions, ends[1], 1)
        posix_spawn_file_actions_addopen(&actions, 0, "/dev/null", O_RDONLY, 0)
        posix_spawn_file_actions_addopen(&actions, 2, "/dev/null", O_WRONLY, 0)
        // Libraries open data files and sockets without O_CLOEXEC.
        rk_spawn_closefrom(&actions, 3)
        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        var (none, all) = (sigset_t(), sigset_t())
        sigfillset(&all)
        posix_spawnattr_setsigmask(&attributes, &none)
        posix_spawnattr_setsigdefault(&attributes, &all)
        posix_spawnattr_setflags(
            &attributes,
            Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETPGROUP))
        let arguments = words.map { strdup($0) } + [nil]
        defer { for argument in arguments { free(argument) } }
        var pid: pid_t = 0
        let error = posix_spawnp(&pid, words[0], &actions, &attributes, arguments, environ)
        guard error == 0 else {
            close(ends[0])
            let hint =
                error == EACCES ? " (under systemd, add it and its interpreter to ExecPaths=)" : ""
            var problem = DatabaseError(
                .unavailable, "cannot start: \(String(cString: strerror(error)))\(hint)")
            // Retries cannot help with these.
            if [ENOENT, EACCES, ENOEXEC].contains(error) { problem.code = .refused }
            throw problem
        }
        (self.pid, output) = (pid, ends[0])
    }
}
