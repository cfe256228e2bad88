import KVBase

/// The unread parts of one connection's request frames, in order.
public struct UnreadFrames {
    /// Whether a frame is for Raft groups, not quorum tables, and when it arrived (`Waiter.received`).
    public typealias Label = (isRaftGroup: Bool, received: UInt32)

    /// The memory at which the queue is full. It exceeds what a router leaves unanswered while the node keeps up, so
    /// that the connection's other frames, such as pings, do not wait behind its requests.
    static let bytesMax = 224 << 20
    /// About the bytes that a frame needs beside its content.
    private static let frameOverheadBytes = 100

    private var frames: [(rest: ArraySlice<UInt8>, label: Label)] = []
    /// The index of the first unread frame. Earlier frames are removed once they make up half of `frames`.
    private var head = 0
    public private(set) var byteCount = 0

    public init() {}

    public var isEmpty: Bool { byteCount == 0 }

    public var memoryBytes: Int { byteCount + (frames.count - head) * Self.frameOverheadBytes }

    /// Whether the connection must not be read until some of the frames are.
    public var isFull: Bool { memoryBytes >= Self.bytesMax }

    /// Queues the unread rest of a frame, which must not be empty.
    public mutating func append(_ rest: UnsafeRawBufferPointer, _ label: Label) {
        byteCount += rest.count
        frames.append((Bytes(rest)[...], label))
    }

    /// Passes requests to `body` while it returns true, without removing them, and returns how many it accepted. A
    /// malformed request ends the pass and is counted, so that a caller that reads that many meets the error.
    public func peek(
        atMost countMax: Int, _ body: (inout ByteReader, Label) throws(DatabaseError) -> Bool
    ) -> Int {
        var (count, goesOn) = (0, true)
        for (frame, label) in frames[head...] {
            guard goesOn, count < countMax else { break }
            frame.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                while goesOn, count < countMax, !reader.isAtEnd {
                    let isAccepted = try? body(&reader, label)
                    if isAccepted != false { count += 1 }
                    goesOn = isAccepted == true
                }
            }
        }
        return count
    }

    /// Passes the requests that begin in the first `bytesMax` bytes to `body`, and removes those for which it returns
    /// true. Returns the number of passed requests that were not removed. A malformed request ends the pass and is
    /// counted, as in `peek`.
    public mutating func sift(
        bytesMax: Int, _ body: (inout ByteReader, Label) throws(DatabaseError) -> Bool
    ) -> Int {
        var (count, room, index) = (0, bytesMax, head)
        while index < frames.count, room > 0 {
            let label = frames[index].label
            var staying: [Range<Int>] = []
            let passed = frames[index].rest.withUnsafeBytes { bytes in
                var (reader, passed) = (ByteReader(bytes), 0)
                while !reader.isAtEnd, passed < room {
                    guard let isDone = try? body(&reader, label) else {
                        (count, room) = (count + 1, 0)
                        break
                    }
                    let end = bytes.count - reader.remaining
                    if !isDone { staying.append(passed..<end) }
                    passed = end
                }
                return passed
            }
            keep(staying, ofFirst: passed, in: index)
            (count, room, index) = (count + staying.count, room - passed, index + 1)
        }
        dropReadFrames()
        return count
    }

    /// Removes the first `passed` bytes of the frame at `index`, except for the requests at `staying`. These are moved
    /// up to the unread rest of the frame, because the rest may be too long to move in each round.
    private mutating func keep(_ staying: [Range<Int>], ofFirst passed: Int, in index: Int) {
        var frame = exchange(&frames[index].rest, with: [])
        var start = passed
        frame.withUnsafeMutableBytes { bytes in
            for range in staying.reversed() {
                start -= range.count
                guard start != range.lowerBound else { continue }
                UnsafeMutableRawBufferPointer(rebasing: bytes[start...])
                    .copyMemory(from: UnsafeRawBufferPointer(rebasing: bytes[range]))
            }
        }
        if start < frame.count { frames[index].rest = frame.dropFirst(start) }
        byteCount -= start
    }

    /// Passes the frames to `body` in order and removes what it reads, until it leaves part of a frame unread.
    public mutating func read(
        _ body: (inout ByteReader, Label) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        defer { dropReadFrames() }
        while head < frames.count {
            let (frame, label) = frames[head]
            let left = try frame.withUnsafeBytes { bytes in
                Result { () throws(DatabaseError) -> Int in
                    var reader = ByteReader(bytes)
                    try body(&reader, label)
                    return reader.remaining
                }
            }.get()
            byteCount -= frame.count - left
            frames[head].rest = left == 0 ? [] : frame.suffix(left)
            guard left == 0 else { return }
            head += 1
        }
    }

    private mutating func dropReadFrames() {
        while head < frames.count, frames[head].rest.isEmpty { head += 1 }
        guard 2 * head >= frames.count else { return }
        frames.removeFirst(head)
        head = 0
    }
}
