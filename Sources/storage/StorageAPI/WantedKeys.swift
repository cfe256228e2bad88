import KVBase

/// The keys that the engine's owner thread is about to read, in order, for read-ahead. Keys are added in parts, each of
/// which the owner reads in one go, and which `endPart` keeps or discards as a whole.
public struct WantedKeys: Sendable {
    /// All keys concatenated, and the end offset of each.
    @usableFromInline var bytes: Bytes = []
    @usableFromInline var ends: [Int] = []
    /// The number of keys in the finished parts.
    public private(set) var count = 0

    public init() {}

    /// Adds a key to the current part.
    public mutating func add(_ key: UnsafeRawBufferPointer) {
        bytes.append(contentsOf: key)
        ends.append(bytes.count)
    }

    /// Ends the current part, which is the keys added since the previous call. The part is kept only if `isKept`, which
    /// gets its numbers of keys and bytes, returns true. Returns whether it was kept.
    @discardableResult
    public mutating func endPart(
        if isKept: (_ keys: Int, _ bytes: Int) -> Bool = { _, _ in true }
    ) -> Bool {
        let (keyCount, byteCount) = (ends.count - count, bytes.count - start(of: count))
        guard isKept(keyCount, byteCount) else {
            ends.removeLast(keyCount)
            bytes.removeLast(byteCount)
            return false
        }
        count = ends.count
        return true
    }

    /// Calls `body` with the key at `index`, which must be below `count`.
    @inlinable
    public func withKey<R>(at index: Int, _ body: (UnsafeRawBufferPointer) -> R) -> R {
        bytes.withUnsafeBytes {
            body(UnsafeRawBufferPointer(rebasing: $0[start(of: index)..<ends[index]]))
        }
    }

    @inlinable
    func start(of index: Int) -> Int { index == 0 ? 0 : ends[index - 1] }
}
