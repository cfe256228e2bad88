// Runs the `credential_process` of an AWS profile: a command that prints keys as JSON.

import CGlibcExtras
import CJansson
import Glibc
import HTTPClient
import KVBase
import Threads

/// Its arguments and output may be secret, so messages name only the program.
struct CredentialProcess: Hashable {
    private static let outputBytesMax = 64 << 10

    let words: [String]

    /// Quotes and backslashes group words as in a shell, but nothing is expanded. Nil if the command
    /// is empty or a quote is not closed.
    init?(_ command: String) {
        var words: [String] = []
        var word: String?
        var quote: Character?
        var rest = command[...]
        while var character = rest.popFirst() {
            if quote == nil, character.isWhitespace {
                if let ended = word.take() { words.append(ended) }
                continue
            }
            word = word ?? ""
            if character == quote || quote == nil && "'\"".contains(character) {
                quote = quote == nil ? character : nil
                continue
            }
            if character == "\\", let next = rest.first,
                quote == nil || quote == "\"" && "\\\"".contains(next)
            {
                character = rest.removeFirst()
            }
            word?.append(character)
        }
        if let word { words.append(word) }
        guard quote == nil, !words.isEmpty else { return nil }
        self.words = words
    }

    /// `expiry`: seconds since 1970.
    func run(abort: HTTPAbort, timeout: Nanoseconds = .seconds(30)) throws(DatabaseError) -> (
        keys: S3Keys, expiry: Int?
    ) {
        let (pid, pipe) = try spawn()
        defer { close(pipe) }
        let end = Instant.monotonic + timeout
        var output: Bytes = []
        var piece = Bytes(repeating: 0, count: Self.outputBytesMax + 1)
        var status: Int32 = 0
        // Waits for the exit, not for the end of the pipe, which an agent that it starts may keep open.
        while true {
            let hasExited = waitpid(pid, &status, WNOHANG) != 0
            let count = read(pipe, &piece, piece.count)
            output += piece.prefix(max(0, count))
            if hasExited { break }
            let isTooLong = output.count > Self.outputBytesMax
            if isTooLong || abort.isAborted || Instant.monotonic >= end {
                kill(-pid, SIGKILL)
                while waitpid(pid, nil, 0) < 0, errno == EINTR {}
                throw failure(
                    isTooLong
                        ? "printed more than 64 KiB"
                        : abort.isAborted
                            ? "was aborted"
                            : "did not finish within \(timeout.count / 1_000_000_000) s")
            }
            usleep(5_000)
        }
        guard status == 0 else {
            let cause = status & 0x7F == 0 ? "status \(status >> 8)" : "signal \(status & 0x7F)"
            throw failure("ended with \(cause): run it as the same user to see its error")
        }
        return try parse(output)
    }

    func failure(_ problem: String) -> DatabaseError {
        DatabaseError(.unavailable, "credential_process \(words[0]) \(problem)")
    }

    /// In a process group of its own, so that a timeout ends its children too.
    private func spawn() throws(DatabaseError) -> (pid: pid_t, output: Int32) {
        var ends: [Int32] = [0, 0]
        guard rk_pipe2(&ends, O_CLOEXEC) == 0 else {
            throw failure("cannot start: \(String(cString: strerror(errno)))")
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
            var problem = failure("cannot start: \(String(cString: strerror(error)))\(hint)")
            // Retries cannot help with these.
            if [ENOENT, EACCES, ENOEXEC].contains(error) { problem.code = .refused }
            throw problem
        }
        return (pid, ends[0])
    }

    private func parse(_ output: Bytes) throws(DatabaseError) -> (keys: S3Keys, expiry: Int?) {
        guard
            let json = json_loadb(
                output.map { CChar(truncatingIfNeeded: $0) }, output.count, 0, nil)
        else {
            throw failure("did not print valid JSON")
        }
        defer { json_delete(json) }
        func text(_ key: String) -> String? {
            json_string_value(json_object_get(json, key)).map { String(cString: $0) }.flatMap {
                $0.isEmpty ? nil : $0
            }
        }
        guard json_integer_value(json_object_get(json, "Version")) == 1,
            let access = text("AccessKeyId"), let secret = text("SecretAccessKey")
        else { throw failure("must print Version 1, AccessKeyId and SecretAccessKey") }
        let keys = try S3Keys(access: access, secret: secret, token: text("SessionToken"))
            .validated()
        guard let expiration = json_object_get(json, "Expiration"),
            expiration.pointee.type != JSON_NULL
        else { return (keys, nil) }
        guard let expiry = text("Expiration").flatMap(Self.seconds) else {
            throw failure("printed an Expiration that is not a time such as 2030-01-31T12:00:00Z")
        }
        return (keys, expiry)
    }

    /// Parses RFC 3339.
    private static func seconds(_ time: String) -> Int? {
        let whole = String(time.prefix(19) + time.dropFirst(19).drop { $0 == "." || $0.isNumber })
        var fields = tm()
        guard whole.withCString({ rk_strptime($0, "%Y-%m-%dT%H:%M:%S%z", &fields)?.pointee == 0 })
        else { return nil }
        let offset = fields.tm_gmtoff
        return timegm(&fields) - offset
    }
}
