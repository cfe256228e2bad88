import KVBase

/// A growing window over a stream: appended at the end, consumed at the front. Gives memory back
/// once most of it is consumed, so that thousands of quiet connections hold none.
public struct InputBuffer: Sendable {
    /// The most buffer memory that is kept for reuse. A larger buffer shrinks once it is less than half used.
    static let keptBytesMax = 16 << 10

    private var storage: [UInt8] = []
    private var start = 0
    /// The number of bytes of the allocation that have been written to, and so occupy memory.
    private(set) var residentBytes = 0

    public init() {}

    public var count: Int { storage.count - start }
    public var isEmpty: Bool { start == storage.count }

    public mutating func append(_ bytes: UnsafeRawBufferPointer) {
        if start > 0, start >= storage.count / 2 {
            storage.removeSubrange(0..<start)
            start = 0
        }
        storage.append(contentsOf: bytes)
        residentBytes = max(residentBytes, storage.count)
    }

    /// Drops `count` bytes from the front. The buffer must hold at least that many.
    public mutating func consume(_ count: Int) {
        precondition(count >= 0 && count <= self.count)
        start += count
        if residentBytes > Self.keptBytesMax, self.count < residentBytes / 2 {
            storage = storage[start...].withUnsafeBufferPointer { Array($0) }
            (start, residentBytes) = (0, storage.count)
        } else if isEmpty {
            start = 0
            storage.removeAll(keepingCapacity: true)
        }
    }

    /// Calls `body` with the unconsumed bytes, which are valid only during the call.
    public func withUnsafeBytes<Result>(
        _ body: (UnsafeRawBufferPointer) throws(DatabaseError) -> Result
    ) throws(DatabaseError) -> Result {
        try storage.withRawBytes { (raw) throws(DatabaseError) in
            try body(UnsafeRawBufferPointer(rebasing: raw[start...]))
        }
    }
}
