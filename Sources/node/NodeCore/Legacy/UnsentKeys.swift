import KVBase

/// The changed keys that a pushed snapshot has yet to send. A key that is written many times meanwhile is sent once.
public struct UnsentKeys: Sendable {
    /// The memory that a key needs beside its bytes, for its array and its slot in a set.
    private static let overhead = 64

    /// The keys, divided by hash into many small sets, because growing one large set would stall the event loop.
    private var parts = [Set<Bytes>](repeating: [], count: 256)
    private var nextPart = 0
    /// The keys left from the set that was last taken out of `parts`. `pop` returns these first.
    private var due: [Bytes] = []
    public private(set) var memoryBytes = 0

    public init() {}

    public var isEmpty: Bool { memoryBytes == 0 }

    public mutating func add(_ key: UnsafeRawBufferPointer) {
        let part = Int(stableHash(key) % UInt64(parts.count))
        if parts[part].insert(Bytes(key)).inserted { memoryBytes += key.count + Self.overhead }
    }

    /// Removes and returns a key. Every key is returned eventually, however many are added.
    public mutating func pop() -> Bytes? {
        guard !isEmpty else { return nil }
        while due.isEmpty {
            due = parts[nextPart].sorted { compareBytes($0, $1) > 0 }
            parts[nextPart] = []
            nextPart = (nextPart + 1) % parts.count
        }
        let key = due.removeLast()
        memoryBytes -= key.count + Self.overhead
        return key
    }
}
