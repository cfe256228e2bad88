// Reads passwords. They are never arguments, which other users could read.

import Glibc
import KVBase
import TextDecoding

enum PasswordInput {
    static let flag = Flag.option(
        "password-file", "FILE|-",
        "read the password from a file instead of prompting; - is standard input")

    private static let bytesMax = 1_024
    /// Allows for the longest password in any encoding, and for blank lines after it.
    private static let fileBytesMax = 8 * bytesMax

    /// Reads a password from `--password-file` or the terminal. A new password is asked for twice.
    static func read(
        _ invocation: Invocation, of user: String, isNew: Bool
    ) throws(Failure) -> Bytes {
        if let path = invocation.string("password-file") { return try read(file: path) }
        guard Terminal.inputIsTTY else {
            throw Failure(
                .refused,
                "no terminal to ask for the password of \(user): give --password-file FILE, or -")
        }
        let password = try prompt("password of \(user): ")
        if isNew, try prompt("again: ") != password {
            throw Failure(.refused, "the passwords do not match: nothing was done")
        }
        return try checked(password)
    }

    static func read(file path: String) throws(Failure) -> Bytes {
        let content = try Terminal.read(path, bytesMax: fileBytesMax, tooLong: tooLong)
        let password: String
        do throws(SecretText.Problem) {
            password = try SecretText.line(of: content)
        } catch {
            let name = path == "-" ? "the password on standard input" : "the password file \(path)"
            throw Failure(.refused, "\(name) \(error.message)")
        }
        return try checked(Bytes(password.utf8))
    }

    private static var tooLong: Failure {
        Failure(.refused, "a password can have at most \(bytesMax) bytes")
    }

    private static func checked(_ password: Bytes) throws(Failure) -> Bytes {
        guard !password.isEmpty else { throw Failure(.refused, "the password is empty") }
        guard password.count <= bytesMax else { throw tooLong }
        return password
    }

    private static let interrupt: UInt8 = 0x03
    private static let newline: UInt8 = 0x0A

    /// Prints `question` and reads a line without echo. Ctrl-C is read as a character instead of raising a signal, so
    /// the terminal's settings are always restored.
    static func prompt(_ question: String) throws(Failure) -> Bytes {
        var before = termios()
        tcgetattr(0, &before)
        var hidden = before
        hidden.c_lflag &= ~tcflag_t(ECHO | ISIG)
        withUnsafeMutableBytes(of: &hidden.c_cc) { $0[Int(VEOL)] = interrupt }
        tcsetattr(0, TCSAFLUSH, &hidden)
        defer {
            tcsetattr(0, TCSAFLUSH, &before)
            Terminal.say("")
        }
        Terminal.say(question, end: "")
        var line = Bytes(repeating: 0, count: bytesMax + 2)
        let count = Glibc.read(0, &line, line.count)
        guard count > 0, line[count - 1] != interrupt else {
            throw Failure(.interrupted, "no password entered: nothing was done")
        }
        return Bytes(line[..<count].filter { $0 != newline })
    }
}
