// Starts a program that inherits no descriptors, with pipes to its standard streams.

import CGlibcExtras
import Glibc
import KVBase

/// A spawned process. The caller reaps the process and closes the pipes, which are non-blocking.
public struct ChildProcess: Sendable {
    public enum Isolation: Sendable {
        /// Stays in the caller's process group, so it can prompt on the terminal.
        case foreground
        case processGroup
        /// The child runs in a new session without a controlling terminal, so that a prompt fails instead of suspending
        /// it.
        case session

        fileprivate var spawnFlag: Int32 {
            switch self {
            case .foreground: 0
            case .processGroup: POSIX_SPAWN_SETPGROUP
            // POSIX_SPAWN_SETSID, which glibc defines only with _GNU_SOURCE.
            case .session: 0x80
            }
        }
    }

    /// The child's process ID. Unless it runs in the foreground, this is also its process group, so
    /// that a signal can reach its children too.
    public let pid: pid_t
    public let output: Int32
    /// The descriptor of the pipe to the child's standard input; `errors` is the pipe from its standard error. Both are
    /// -1 without `pipesAllStreams`.
    public let input: Int32
    public let errors: Int32

    /// Starts the program `words[0]`, which is looked up in PATH, with the other words as
    /// arguments.
    public init(
        _ words: [String], pipesAllStreams: Bool = false, isolation: Isolation = .processGroup
    ) throws(DatabaseError) {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        var parentEnds: [Int32] = [-1, -1, -1]
        var toClose: [Int32] = []
        defer { for descriptor in toClose { close(descriptor) } }
        for stream in 0...2 as ClosedRange<Int32> {
            guard stream == 1 || pipesAllStreams else {
                posix_spawn_file_actions_addopen(&actions, stream, "/dev/null", O_RDWR, 0)
                continue
            }
            var ends: [Int32] = [0, 0]
            guard rk_pipe2(&ends, O_CLOEXEC) == 0 else {
                throw DatabaseError(
                    .unavailable, "cannot start: \(String(cString: strerror(errno)))")
            }
            toClose += ends
            let (parent, child) = stream == 0 ? (ends[1], ends[0]) : (ends[0], ends[1])
            _ = fcntl(parent, F_SETFL, O_NONBLOCK)
            posix_spawn_file_actions_adddup2(&actions, child, stream)
            parentEnds[Int(stream)] = parent
        }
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
            Int16(POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | isolation.spawnFlag))
        let arguments = words.map { strdup($0) } + [nil]
        defer { for argument in arguments { free(argument) } }
        var pid: pid_t = 0
        let error = posix_spawnp(&pid, words[0], &actions, &attributes, arguments, environ)
        guard error == 0 else {
            let hint =
                error == EACCES ? " (under systemd, add it and its interpreter to ExecPaths=)" : ""
            var problem = DatabaseError(
                .unavailable, "cannot start: \(String(cString: strerror(error)))\(hint)")
            // Retries cannot help with these.
            if [ENOENT, EACCES, ENOEXEC].contains(error) { problem.code = .refused }
            throw problem
        }
        toClose.removeAll(where: parentEnds.contains)
        (self.pid, input, output, errors) = (pid, parentEnds[0], parentEnds[1], parentEnds[2])
    }
}
