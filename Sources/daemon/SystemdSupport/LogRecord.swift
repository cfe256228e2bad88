// One log message, which can be formatted as text, as JSON or as a journal entry.

import CSystemd
import Glibc
import KVBase
import Threads

public struct LogRecord: Sendable {
    public let program: String
    public let level: LogLevel
    public let component: String
    public let message: String
    public let fields: [LogField]
    public let event: LogEvent?

    /// Formats the record as `2026-01-31T12:00:00.123Z warning raft: message key=value`.
    func textLine() -> Bytes {
        Bytes("\(Self.timestamp()) \(level.name) \(component): \(words)\n".utf8)
    }

    /// The message and its fields on one line: `message key=value`.
    public var words: String {
        var line: Bytes = []
        for byte in message.utf8 { line.append(byte < 0x20 ? 0x20 : byte) }
        for field in fields {
            line.append(contentsOf: " \(field.key)=".utf8)
            let isPlain =
                !field.value.isEmpty
                && field.value.utf8.allSatisfy { $0 > 0x20 && $0 != 0x22 && $0 != 0x7F }
            if isPlain {
                line.append(contentsOf: field.value.utf8)
            } else {
                JSONText.append(field.value, to: &line)
            }
        }
        return String(decoding: line, as: UTF8.self)
    }

    func jsonLine() -> Bytes {
        var line = Bytes("{\"time\":\"\(Self.timestamp())\",\"level\":\"\(level.name)\"".utf8)
        func append(_ key: String, _ value: String) {
            line.append(UInt8(ascii: ","))
            JSONText.append(key, to: &line)
            line.append(UInt8(ascii: ":"))
            JSONText.append(value, to: &line)
        }
        append("program", program)
        append("component", component)
        if let event { append("event", event.name) }
        append("message", message)
        for field in fields { append(field.key, field.value) }
        line.append(contentsOf: "}\n".utf8)
        return line
    }

    /// The record as `NAME=value` fields for the journal: the standard ones, `KV_COMPONENT`, and `KV_` plus each
    /// field's key in capitals. An event also has `MESSAGE_ID` and `KV_EVENT`. `MESSAGE` repeats the fields, because
    /// journalctl shows only `MESSAGE`.
    var journalEntry: [String] {
        var parts = [
            "MESSAGE=\(words)", "PRIORITY=\(level.rawValue)", "SYSLOG_IDENTIFIER=\(program)",
            "KV_COMPONENT=\(component)",
        ]
        if let event {
            parts.append("MESSAGE_ID=\(event.id)")
            parts.append("KV_EVENT=\(event.name)")
        }
        for field in fields { parts.append("KV_\(field.key.uppercased())=\(field.value)") }
        return parts
    }

    /// Sends the record to the journal. Returns false if that fails.
    func sendToJournal() -> Bool {
        // One buffer for all, since the vector points into it.
        var bytes: Bytes = []
        var ends: [Int] = []
        for part in journalEntry {
            bytes.append(contentsOf: part.utf8)
            ends.append(bytes.count)
        }
        return bytes.withUnsafeMutableBytes { raw in
            var start = 0
            let vector = ends.map { end in
                defer { start = end }
                return iovec(iov_base: raw.baseAddress! + start, iov_len: end - start)
            }
            return sd_journal_sendv(vector, Int32(vector.count)) == 0
        }
    }

    /// The current time in RFC 3339 form, in UTC with milliseconds.
    private static func timestamp() -> String {
        Timestamp(milliseconds: Instant(systemClock: CLOCK_REALTIME).nanoseconds / 1_000_000).utc
    }
}
