// Where output goes: data to standard output, messages to standard error.

import Glibc
import Synchronization
import TextDecoding

enum Terminal {
    static let outputIsTTY = isatty(1) == 1
    static let inputIsTTY = isatty(0) == 1
    static let errorIsTTY = isatty(2) == 1

    /// Writes a line to standard output.
    static func data(_ line: String, end: String = "\n") {
        write(Array(TerminalFilter.output(line + end).utf8), to: 1)
    }

    /// Writes a stored value to standard output. Control characters are escaped only if that is a terminal.
    static func data(raw bytes: [UInt8]) {
        write(outputIsTTY ? TerminalFilter.output(raw: bytes) : bytes, to: 1)
    }

    /// Writes a message to standard error.
    static func say(_ line: String, end: String = "\n") {
        write(Array(TerminalFilter.output(line + end).utf8), to: 2)
    }

    /// Prints `question` and asks the operator to type `word`. Returns true if the typed line is exactly `word`.
    static func confirms(_ question: String, word: String) -> Bool {
        say("\(question)\ntype '\(word)' to continue: ", end: "")
        return readLine() == word
    }

    /// The width of a redrawn message. One column stays free, so that the cursor does not wrap.
    static var messageColumns: Int { size(of: 2).columns - 1 }

    /// Overwrites the current line of standard error, which must be a terminal.
    static func redrawMessage(_ line: String) {
        let cut = TextTable.cut(TerminalFilter.output(line), messageColumns)
        write(Array("\r\(cut)\u{1B}[K".utf8), to: 2)
    }

    private static let liveLineCount = Mutex(0)

    /// Writes `messages` to standard error, followed by the status lines `live`, which the next call erases. `live`
    /// must be empty unless standard error is a terminal.
    static func say(_ messages: [String], live: [String]) {
        // The cursor cannot return to lines that have wrapped or scrolled away.
        let shown = live.prefix(max(size(of: 2).rows - 1, 1)).map {
            TextTable.cut(TerminalFilter.output(TerminalFilter.inline($0)), messageColumns)
        }
        let text = (messages.map { TerminalFilter.output($0) } + shown).map { $0 + "\n" }.joined()
        liveLineCount.withLock { count in
            let erase = count > 0 ? "\r\u{1B}[\(count)A\u{1B}[J" : ""
            write(Array((erase + text).utf8), to: 2)
            count = shown.count
        }
    }

    /// Redraws the screen with as many of `lines` as fit. Standard output must be a terminal.
    static func redraw(_ lines: [String]) {
        let (columns, rows) = size()
        // Clear only the rest of each line, because clearing the whole screen would flicker.
        let body = lines.prefix(rows - 1).map {
            TextTable.cut(TerminalFilter.output($0), columns) + "\u{1B}[K"
        }
        write(Array(("\u{1B}[H" + body.joined(separator: "\r\n") + "\u{1B}[J").utf8), to: 1)
    }

    /// Switches to the alternate screen and hides the cursor.
    static func enterFullScreen() { write(Array("\u{1B}[?1049h\u{1B}[?25l".utf8), to: 1) }

    static func leaveFullScreen() { write(Array("\u{1B}[?25h\u{1B}[?1049l".utf8), to: 1) }

    /// Columns and rows of the terminal on `descriptor`.
    static func size(of descriptor: Int32 = 1) -> (columns: Int, rows: Int) {
        var size = winsize()
        guard ioctl(descriptor, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 0 else {
            return (80, 24)
        }
        return (Int(size.ws_col), Int(size.ws_row))
    }

    /// Writes all of `bytes`. An error on standard output is recorded for `lostOutput`.
    private static func write(_ bytes: [UInt8], to descriptor: Int32) {
        var offset = 0
        while offset < bytes.count {
            let count = bytes.withUnsafeBytes {
                Glibc.write(descriptor, $0.baseAddress! + offset, bytes.count - offset)
            }
            if count > 0 {
                offset += count
            } else if errno != EINTR {
                if descriptor == 1 { recordError(errno) }
                return
            }
        }
    }

    // MARK: Failures

    /// Opens /dev/null in place of each closed standard descriptor (0 to 2), so that no file or socket gets its number.
    /// I/O on such a descriptor still fails.
    static func reserveStandardDescriptors() {
        for descriptor in 0...2 as ClosedRange<Int32> where fcntl(descriptor, F_GETFD) < 0 {
            _ = open("/dev/null", descriptor == 0 ? O_WRONLY : O_RDONLY)
        }
    }

    /// The first `errno` of standard output; 0 for none.
    private static let outputError = Mutex<Int32>(0)

    private static func recordError(_ error: Int32) {
        // A reader that exits early, such as `head`, is not an error.
        guard error != EPIPE else { return }
        outputError.withLock { if $0 == 0 { $0 = error } }
    }

    /// Closes standard output, and returns the first error in writing to it, or nil if there was none. Call it last.
    /// Closing is needed because some file systems report errors only then.
    static func lostOutput() -> Failure? {
        if close(1) != 0, errno != EBADF { recordError(errno) }
        let error = outputError.withLock { $0 }
        guard error != 0 else { return nil }
        return Failure(.failure, "cannot write: \(String(cString: strerror(error)))")
    }

    /// Reads a whole file, or standard input for `-`. Throws `tooLong` above `bytesMax`.
    static func read(
        _ path: String, bytesMax: Int, tooLong: Failure
    ) throws(Failure) -> [UInt8] {
        let descriptor = path == "-" ? 0 : open(path, O_RDONLY | O_CLOEXEC)
        defer { if descriptor > 0 { close(descriptor) } }
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 65_536)
        while true {
            let count = descriptor < 0 ? -1 : Glibc.read(descriptor, &buffer, buffer.count)
            if count < 0, descriptor >= 0, errno == EINTR { continue }
            guard count >= 0 else {
                throw .system("cannot read \(path == "-" ? "standard input" : path)")
            }
            if count == 0 { return bytes }
            bytes += buffer[..<count]
            guard bytes.count <= bytesMax else { throw tooLong }
        }
    }

    /// Like `read`, for a text that a person may have saved. Returns it in UTF-8.
    static func readText(_ path: String, bytesMax: Int, tooLong: Failure) throws(Failure) -> [UInt8]
    {
        let content = try read(path, bytesMax: bytesMax, tooLong: tooLong)
        do throws(TextDecodingError) {
            return Array(try TextDecoder.text(of: content).utf8)
        } catch {
            throw Failure(.usage, "\(path == "-" ? "standard input" : path), \(error.message)")
        }
    }
}
