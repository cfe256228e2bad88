// One entry of a `requestCosts` frame.

import KVBase

/// The CPU time that a node spent on a request. Layout: token 4 | nanoseconds 4, whose highest bit
/// is `isExecution`.
public struct RequestCost: Equatable, Sendable {
    private static let executionFlag: UInt32 = 1 << 31
    /// The most CPU time that one entry can carry, about 2.1 s.
    public static let timeMax = Nanoseconds(UInt64(executionFlag - 1))

    public let token: UInt32
    /// The CPU time, which the encoding caps at `timeMax`.
    public let time: Nanoseconds
    /// Whether the node timed this request alone. Otherwise `time` is a share of a frame or log
    /// entry, which may be sampled, and is meaningful only in sums.
    public let isExecution: Bool

    /// Whether this entry is a keep-alive rather than a cost: the request is a long-running program, or waits for one.
    /// The router then waits for another `request.deadline`.
    public var isKeepAlive: Bool { isExecution && time == .zero }

    public init(token: UInt32, time: Nanoseconds, isExecution: Bool) {
        self.token = token
        self.time = time
        self.isExecution = isExecution
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        token = try reader.readUInt32()
        let word = try reader.readUInt32()
        time = Nanoseconds(UInt64(word & ~Self.executionFlag))
        isExecution = word & Self.executionFlag != 0
    }

    public func encode(into writer: inout ByteWriter) {
        let nanoseconds = min(UInt32(clamping: time.count), Self.executionFlag - 1)
        writer.write(token)
        writer.write(isExecution ? nanoseconds | Self.executionFlag : nanoseconds)
    }
}
