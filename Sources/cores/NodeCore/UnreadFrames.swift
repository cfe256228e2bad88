// Frames of requests for which no turn had time yet.

import KVBase

/// What is left of the frames of one connection, in their order.
public struct UnreadFrames {
    /// Whether a frame is for groups with a leader, and when it came (`Waiter.received`).
    public typealias Label = (isLed: Bool, received: UInt32)

    /// Twice what a router leaves unanswered at one node.
    static let bytesMax = 128 << 20

    private var frames: [(rest: ArraySlice<UInt8>, label: Label)] = []
    public private(set) var byteCount = 0

    public init() {}

    public var isEmpty: Bool { byteCount == 0 }

    /// `rest`: not empty.
    public mutating func append(_ rest: UnsafeRawBufferPointer, _ label: Label)
        throws(DatabaseError)
    {
        guard byteCount + rest.count <= Self.bytesMax else {
            throw DatabaseError(.overloaded, "too many requests wait to be read")
        }
        byteCount += rest.count
        frames.append((Bytes(rest)[...], label))
    }

    /// Gives frame after frame to `body`, until that leaves some of one.
    public mutating func read(
        _ body: (inout ByteReader, Label) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        var done = 0
        defer { frames.removeFirst(done) }
        while done < frames.count {
            let (frame, label) = frames[done]
            let left = try frame.withUnsafeBytes { bytes in
                Result { () throws(DatabaseError) -> Int in
                    var reader = ByteReader(bytes)
                    try body(&reader, label)
                    return reader.remaining
                }
            }.get()
            byteCount -= frame.count - left
            frames[done].rest = frame.suffix(left)
            guard left == 0 else { return }
            done += 1
        }
    }
}
