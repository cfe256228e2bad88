import ChildProcess
import Glibc
import HTTPClient
import KVBase
import Threads

/// Runs the `credential_process` of an AWS profile: a command that prints keys as JSON. Its arguments and output may be
/// secret, so messages name only the program.
struct CredentialProcess: Hashable {
    private static let outputBytesMax = 64 << 10

    let words: [String]

    /// Splits `command` into words. Quotes and backslashes work as in a shell, but nothing is expanded. Nil if the
    /// command is empty or a quote is not closed.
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

    /// Runs the command, and returns the keys that it prints with their expiry in seconds since 1970 (nil if they do
    /// not expire). Kills it and throws on `timeout` or `abort`.
    func run(abort: HTTPAbort, timeout: Nanoseconds = .seconds(30)) throws(DatabaseError) -> (
        keys: S3Keys, expiry: Int?
    ) {
        let child: ChildProcess
        do throws(DatabaseError) {
            child = try ChildProcess(words)
        } catch {
            throw DatabaseError(error.code, failure(error.message).message)
        }
        let (pid, pipe) = (child.pid, child.output)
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

    private func parse(_ output: Bytes) throws(DatabaseError) -> (keys: S3Keys, expiry: Int?) {
        guard let json = JSONFields(output) else { throw failure("did not print valid JSON") }
        func text(_ key: String) -> String? { json.string(key).flatMap { $0.isEmpty ? nil : $0 } }
        guard json.integer("Version") == 1,
            let access = text("AccessKeyId"), let secret = text("SecretAccessKey")
        else { throw failure("must print Version 1, AccessKeyId and SecretAccessKey") }
        let keys = try S3Keys(access: access, secret: secret, token: text("SessionToken"))
            .validated()
        guard json.has("Expiration") else { return (keys, nil) }
        guard let expiry = text("Expiration").flatMap(Self.seconds) else {
            throw failure("printed an Expiration that is not a time such as 2030-01-31T12:00:00Z")
        }
        return (keys, expiry)
    }

    /// Parses an RFC 3339 time into seconds since 1970.
    private static func seconds(_ time: String) -> Int? {
        let zone = time.dropFirst(19).drop { $0 == "." || $0.isNumber }
        let whole = String(time.prefix(19)) + (zone == "Z" ? "+00:00" : String(zone))
        let shape = String(whole.map { $0.isNumber ? "0" : $0 })
        let numbers = whole.split { !$0.isNumber }.compactMap { Int32($0) }
        guard ["0000-00-00T00:00:00+00:00", "0000-00-00T00:00:00-00:00"].contains(shape),
            numbers.count == 8
        else { return nil }
        var fields = tm()
        (fields.tm_year, fields.tm_mon, fields.tm_mday) = (
            numbers[0] - 1900, numbers[1] - 1, numbers[2]
        )
        (fields.tm_hour, fields.tm_min, fields.tm_sec) = (numbers[3], numbers[4], numbers[5])
        let offset = Int(numbers[6] * 3_600 + numbers[7] * 60)
        return timegm(&fields) + (zone.first == "-" ? offset : -offset)
    }
}
