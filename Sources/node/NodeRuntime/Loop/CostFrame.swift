import KVBase
import NodeCore
import WireProtocol

/// Space for a cost report that is reserved before a batch's responses. The batch's time is known only at its end, and
/// inserting a frame then would copy the responses.
struct CostFrame {
    private static let entryBytes = 8
    private static let placeholder = Bytes(
        repeating: 0, count: Frame.headerByteCount + CostBatch.chargesMax * entryBytes)

    private let offset: Int

    init(reservingIn output: inout ByteWriter) {
        offset = output.count
        output.writeRaw(Self.placeholder)
    }

    static func write(
        _ time: Nanoseconds, isExecution: Bool = false, for waiter: Waiter,
        into writer: inout ByteWriter
    ) {
        let token = UInt32(truncatingIfNeeded: waiter.token)
        RequestCost(token: token, time: time, isExecution: isExecution).encode(into: &writer)
    }

    /// Writes the charges into the reserved space. Unused entries have all bits set, which is no request's token.
    func fill(_ charges: [(waiter: Waiter, time: Nanoseconds)], in output: inout ByteWriter) {
        var frame = ByteWriter(reserving: Self.placeholder.count)
        let start = Frame.begin(.requestCosts, in: &frame)
        for (waiter, time) in charges { Self.write(time, for: waiter, into: &frame) }
        for _ in charges.count..<CostBatch.chargesMax { frame.write(UInt64.max) }
        Frame.end(start, in: &frame)
        frame.bytes.withUnsafeBytes { bytes in
            for index in stride(from: 0, to: bytes.count, by: 4) {
                let word = bytes.loadUnaligned(fromByteOffset: index, as: UInt32.self)
                output.patch(UInt32(littleEndian: word), at: offset + index)
            }
        }
    }
}
