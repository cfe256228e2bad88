import Glibc
import KVBase
import Synchronization

/// A named value beside a message. Keys are lower case with underscores.
public struct LogField: Sendable {
    public let key: String
    public let value: String
    public init(_ key: String, _ value: some CustomStringConvertible) {
        self.key = key
        self.value = value.description
    }
}

/// A daemon's log. It is thread-safe. If the output is blocked, a message is dropped rather than waited for (see
/// `LogSpace`). It is not for the data path: a successful request logs nothing.
public final class Log: Sendable {
    /// The output format of messages.
    public enum Format: String, Sendable, CaseIterable {
        /// Chooses the format by where the output goes: `journal` for systemd's journal, `text` for a terminal, and
        /// otherwise `json`.
        case automatic = "auto"
        /// One line per message: `time level component: message key=value`.
        case text
        /// One JSON object per line.
        case json
        /// systemd's journal, with fields.
        case journal
    }

    public let program: String
    private let format: Format
    private let descriptor: Int32
    private let pieceBytes: Int
    /// A socket that shows whether the journal can accept messages. Nil if the journal is not used.
    private let journalProbe: Int32?
    private let levelMax: Atomic<UInt8>
    private let burstMax: Atomic<Int>
    private let counts: [LevelCount]
    private let limiter = LogLimiter()
    /// Whether the output ends in the middle of a line, because it blocked after the line was begun.
    private let endsMidLine = Atomic(false)
    private let sink: (@Sendable (LogRecord) -> Void)?

    private final class LevelCount: Sendable {
        let count = Atomic<UInt64>(0)
        let leftOut = Atomic<UInt64>(0)
    }

    /// The default number of messages that one call site may write in ten seconds.
    public static let burstDefault = 200

    /// The socket at which the journal accepts messages with fields.
    private static let journalSocket = "/run/systemd/journal/socket"

    /// Writes to `descriptor`, by default standard error. If the requested journal is missing, it
    /// writes JSON lines, because the journal's library would silently drop every message.
    public convenience init(
        program: String, format: Format = .automatic, level: LogLevel = .info,
        burst: Int = burstDefault, descriptor: Int32 = STDERR_FILENO
    ) {
        self.init(
            program: program, format: format, level: level, burst: burst, descriptor: descriptor,
            journalSocket: Self.journalSocket)
    }

    /// Hands every message to `sink` instead of writing it, without a rate limit.
    public convenience init(
        program: String, level: LogLevel, sink: @escaping @Sendable (LogRecord) -> Void
    ) {
        self.init(
            program: program, format: .text, level: level, burst: 0, descriptor: -1,
            journalSocket: Self.journalSocket, sink: sink)
    }

    init(
        program: String, format: Format, level: LogLevel, burst: Int, descriptor: Int32,
        journalSocket: String, sink: (@Sendable (LogRecord) -> Void)? = nil
    ) {
        self.sink = sink
        self.program = program
        self.descriptor = descriptor
        let wanted = format == .automatic ? Self.choose(descriptor) : format
        let hasNoJournal = wanted == .journal && access(journalSocket, W_OK) != 0
        self.format = hasNoJournal ? .json : wanted
        pieceBytes = LogSpace.pieceBytes(of: descriptor)
        journalProbe = self.format == .journal ? LogSpace.probe(of: journalSocket) : nil
        levelMax = Atomic(level.rawValue)
        burstMax = Atomic(burst)
        counts = LogLevel.allCases.map { _ in LevelCount() }
        if hasNoJournal {
            component("log").warning(
                "journald is not available: logging JSON lines",
                [LogField("socket", journalSocket)])
        }
    }

    /// The least severe level that is written. It may change at any time.
    public var level: LogLevel {
        get { LogLevel(rawValue: levelMax.load(ordering: .relaxed))! }
        set { levelMax.store(newValue.rawValue, ordering: .relaxed) }
    }

    /// The most messages that one call site may write in ten seconds, or 0 for no limit. It may
    /// change at any time.
    public var burst: Int {
        get { burstMax.load(ordering: .relaxed) }
        set { burstMax.store(newValue, ordering: .relaxed) }
    }

    /// The number of messages written at this level so far.
    public func count(_ level: LogLevel) -> UInt64 {
        counts[Self.index(level)].count.load(ordering: .relaxed)
    }

    /// The number of messages of this level that were rate-limited or could not be written.
    public func countLeftOut(_ level: LogLevel) -> UInt64 {
        counts[Self.index(level)].leftOut.load(ordering: .relaxed)
    }

    /// Returns a log that puts the component `name` into every message.
    public func component(_ name: String) -> ComponentLog {
        ComponentLog(log: self, component: name)
    }

    /// Logs a message if `level` is enabled; `message` and `fields` are evaluated only if needed. A call site that
    /// exceeds `burst` messages in ten seconds is suppressed, and its next message is preceded by the number dropped.
    public func write(
        _ level: LogLevel, component: String, _ message: @autoclosure () -> String,
        _ fields: @autoclosure () -> [LogField] = [], event: LogEvent? = nil,
        file: StaticString = #fileID, line: UInt = #line
    ) {
        guard level.rawValue <= levelMax.load(ordering: .relaxed) else { return }
        let site = LogLimiter.Site(file: UInt(bitPattern: file.utf8Start), line: line)
        switch limiter.judge(site, burst: burst, now: LogLimiter.now()) {
        case .write: break
        case .writeAfter(let leftOut):
            emit(
                .warning, component, "log messages were suppressed", [LogField("count", leftOut)],
                .messagesLeftOut)
        case .leaveOutFirst:
            counts[Self.index(level)].leftOut.wrappingAdd(1, ordering: .relaxed)
            return emit(
                .warning, component, "more messages of this kind are suppressed for up to 10 s",
                [LogField("example", message())], .messagesLeftOut)
        case .leaveOut:
            counts[Self.index(level)].leftOut.wrappingAdd(1, ordering: .relaxed)
            return
        }
        emit(level, component, message(), fields(), event)
    }

    private func emit(
        _ level: LogLevel, _ component: String, _ message: String, _ fields: [LogField],
        _ event: LogEvent?
    ) {
        let own = counts[Self.index(level)]
        own.count.wrappingAdd(1, ordering: .relaxed)
        let record = LogRecord(
            program: program, level: level, component: component, message: message,
            fields: fields, event: event)
        if let sink { return sink(record) }
        let isTaken =
            switch format {
            // A journal that does not take it must not silence an error.
            case .journal:
                journalProbe.map { LogSpace.isThere(at: $0) } ?? true && record.sendToJournal()
                    || writeLine(record.jsonLine())
            case .json: writeLine(record.jsonLine())
            case .text, .automatic: writeLine(record.textLine())
            }
        if !isTaken { own.leftOut.wrappingAdd(1, ordering: .relaxed) }
    }

    /// Writes a line to `descriptor`. Returns false if the output is blocked or fails; a lost log line is no reason to
    /// stop serving.
    private func writeLine(_ text: Bytes) -> Bool {
        // A truncated line must be terminated, or it would make this one unreadable too.
        let followsTruncated = endsMidLine.exchange(false, ordering: .relaxed)
        let line = followsTruncated ? [UInt8(ascii: "\n")] + text : text
        var offset = 0
        defer {
            if offset < line.count, offset > 0 || followsTruncated {
                endsMidLine.store(true, ordering: .relaxed)
            }
        }
        while offset < line.count {
            // Once a line is begun, wait briefly to write the rest.
            guard LogSpace.isThere(at: descriptor, within: offset == 0 ? 0 : 100) else {
                return false
            }
            let written = line.withUnsafeBytes { raw in
                Glibc.write(
                    descriptor, raw.baseAddress! + offset, min(raw.count - offset, pieceBytes))
            }
            if written < 0, errno == EINTR { continue }
            guard written > 0 else { return false }
            offset += written
        }
        return true
    }

    private static func index(_ level: LogLevel) -> Int {
        Int(level.rawValue - LogLevel.error.rawValue)
    }

    private static func choose(_ descriptor: Int32) -> Format {
        if isJournal(descriptor) { return .journal }
        return isatty(descriptor) == 1 ? .text : .json
    }
}

extension Log {
    /// Whether `descriptor` is connected to the journal, according to `JOURNAL_STREAM`.
    public static func isJournal(_ descriptor: Int32) -> Bool {
        guard let stream = getenv("JOURNAL_STREAM").map({ String(cString: $0) }) else {
            return false
        }
        var status = stat()
        return fstat(descriptor, &status) == 0 && stream == "\(status.st_dev):\(status.st_ino)"
    }
}

/// A log that is bound to one component's name. It is a cheap value to pass around.
public struct ComponentLog: Sendable {
    public let log: Log
    public let component: String

    public func error(
        _ message: @autoclosure () -> String, _ fields: @autoclosure () -> [LogField] = [],
        event: LogEvent? = nil, file: StaticString = #fileID, line: UInt = #line
    ) {
        log.write(
            .error, component: component, message(), fields(), event: event, file: file, line: line)
    }

    public func warning(
        _ message: @autoclosure () -> String, _ fields: @autoclosure () -> [LogField] = [],
        event: LogEvent? = nil, file: StaticString = #fileID, line: UInt = #line
    ) {
        log.write(
            .warning, component: component, message(), fields(), event: event, file: file,
            line: line)
    }

    public func notice(
        _ message: @autoclosure () -> String, _ fields: @autoclosure () -> [LogField] = [],
        event: LogEvent? = nil, file: StaticString = #fileID, line: UInt = #line
    ) {
        log.write(
            .notice, component: component, message(), fields(), event: event, file: file, line: line
        )
    }

    public func info(
        _ message: @autoclosure () -> String, _ fields: @autoclosure () -> [LogField] = [],
        event: LogEvent? = nil, file: StaticString = #fileID, line: UInt = #line
    ) {
        log.write(
            .info, component: component, message(), fields(), event: event, file: file, line: line)
    }

    public func debug(
        _ message: @autoclosure () -> String, _ fields: @autoclosure () -> [LogField] = [],
        event: LogEvent? = nil, file: StaticString = #fileID, line: UInt = #line
    ) {
        log.write(
            .debug, component: component, message(), fields(), event: event, file: file, line: line)
    }
}
