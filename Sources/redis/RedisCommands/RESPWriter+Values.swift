// Errors and sequencers in RESP.

import KVBase
import RESP

extension ErrorCode {
    /// The first word of an error reply, which tells programs what to do (docs/develop/redis-protocol.md).
    fileprivate var replyCode: StaticString {
        switch self {
        case .tooLarge: "TOOLARGE"
        case .conditionFailed: "CONDITION"
        case .unknownOutcome: "UNKNOWN"
        case .overloaded: "TRYAGAIN"
        case .notLeader, .staleEpoch, .unavailable, .deadlineExceeded: "UNAVAILABLE"
        case .unauthenticated: "NOAUTH"
        case .wrongKind: "WRONGTYPE"
        case .invalidRequest, .tableNotFound, .tableExists, .storageFailed, .fenced, .refused,
            .malformed, .isTable, .hasPages:
            "ERR"
        }
    }
}

extension RESPReply {
    /// Whether this is an error with the reply code of `code`, which several error codes can share.
    public func isError(_ code: ErrorCode) -> Bool {
        guard case .error(let line) = self else { return false }
        return line.prefix { $0 != " " } == code.replyCode.description
    }
}

extension RESPWriter {
    public mutating func error(_ error: DatabaseError) {
        self.error(error.code.replyCode, error.message)
    }

    /// Writes a sequencer as text, without allocating a string.
    mutating func bulk(_ sequencer: Sequencer) {
        withUnsafeTemporaryAllocation(byteCount: 34, alignment: 1) { text in
            Self.hex(sequencer.time, digits: 16, into: text, at: 0)
            text[16] = UInt8(ascii: "-")
            Self.hex(UInt64(sequencer.counter), digits: 8, into: text, at: 17)
            text[25] = UInt8(ascii: "-")
            Self.hex(UInt64(sequencer.node.rawValue), digits: 8, into: text, at: 26)
            bulk(UnsafeRawBufferPointer(text))
        }
    }

    private static func hex(
        _ value: UInt64, digits: Int, into text: UnsafeMutableRawBufferPointer, at offset: Int
    ) {
        var rest = value
        for index in stride(from: offset + digits - 1, through: offset, by: -1) {
            let digit = UInt8(rest & 15)
            text[index] = digit < 10 ? UInt8(ascii: "0") + digit : UInt8(ascii: "a") + digit - 10
            rest >>= 4
        }
    }
}
