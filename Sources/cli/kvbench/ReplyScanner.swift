import KVBase

/// Walks over the replies of one connection (RESP2 and the scalar types of RESP3). Bytes of a reply
/// that is not complete are kept until the rest comes.
struct ReplyScanner {
    enum Reply: Equatable {
        /// A reply that is neither an integer nor an error. `nulls` counts the nulls in it, each of which stands for a
        /// missing record.
        case value(nulls: Int)
        case number(Int)
        /// An error reply, with its text.
        case error(String)

        var isError: Bool {
            if case .error = self { true } else { false }
        }
    }

    private enum Step {
        case incomplete
        case malformed
        /// A reply that ends at this offset.
        case reply(Reply, end: Int)
    }

    private var kept: Bytes = []

    /// Consumes received bytes, and calls `body` with each reply that is now complete. Returns false if the stream is
    /// malformed.
    mutating func scan(
        _ bytes: UnsafeRawBufferPointer, _ body: (Reply) -> Void
    ) -> Bool {
        if kept.isEmpty {
            guard let end = Self.scanAll(bytes, body) else { return false }
            if end < bytes.count {
                kept.append(contentsOf: UnsafeRawBufferPointer(rebasing: bytes[end...]))
            }
            return true
        }
        kept.append(contentsOf: bytes)
        let end = kept.withUnsafeBytes { Self.scanAll($0, body) }
        guard let end else { return false }
        kept.removeFirst(end)
        return true
    }

    /// Calls `body` with each complete reply, and returns the offset of the first incomplete one;
    /// nil if the stream is malformed.
    private static func scanAll(
        _ bytes: UnsafeRawBufferPointer, _ body: (Reply) -> Void
    ) -> Int? {
        var offset = 0
        while true {
            switch step(bytes, at: offset) {
            case .incomplete: return offset
            case .malformed: return nil
            case .reply(let reply, let end):
                body(reply)
                offset = end
            }
        }
    }

    private static func step(_ bytes: UnsafeRawBufferPointer, at start: Int) -> Step {
        var offset = start
        /// The number of elements still expected, over all open arrays.
        var remaining = 1
        var nulls = 0
        /// The reply, if it is a number or an error rather than a value.
        var other: Reply?
        while remaining > 0 {
            guard let end = lineEnd(bytes, from: offset) else { return .incomplete }
            guard end > offset else { return .malformed }
            let isWhole = offset == start
            let kind = bytes[offset]
            let line = UnsafeRawBufferPointer(rebasing: bytes[offset + 1..<end])
            offset = end + 2
            remaining -= 1
            switch kind {
            case UInt8(ascii: "+"), UInt8(ascii: ","), UInt8(ascii: "#"): break
            case UInt8(ascii: ":"):
                // Only the small reply to WAIT is used, so a number that is too long to parse is not an error.
                if isWhole { other = .number(number(line) ?? .max) }
            case UInt8(ascii: "_"): nulls += 1
            case UInt8(ascii: "-"):
                if isWhole { other = .error(String(decoding: line, as: UTF8.self)) }
            case UInt8(ascii: "$"):
                guard let count = number(line) else { return .malformed }
                if count < 0 {
                    nulls += 1
                } else {
                    offset += count + 2
                    guard offset <= bytes.count else { return .incomplete }
                }
            case UInt8(ascii: "*"):
                guard let count = number(line) else { return .malformed }
                if count < 0 { nulls += 1 } else { remaining += count }
            default: return .malformed
            }
        }
        return .reply(other ?? .value(nulls: nulls), end: offset)
    }

    /// Returns the offset of the first CR LF at or after `start`, or nil if none has arrived yet.
    private static func lineEnd(_ bytes: UnsafeRawBufferPointer, from start: Int) -> Int? {
        var offset = start
        while offset + 1 < bytes.count {
            if bytes[offset] == 0x0D, bytes[offset + 1] == 0x0A { return offset }
            offset += 1
        }
        return nil
    }

    private static func number(_ line: UnsafeRawBufferPointer) -> Int? {
        guard line.count > 0, line.count <= 10 else { return nil }
        if line.first == UInt8(ascii: "-") { return -1 }
        var value = 0
        for byte in line {
            guard byte >= 0x30, byte <= 0x39 else { return nil }
            value = value * 10 + Int(byte - 0x30)
        }
        return value
    }
}
