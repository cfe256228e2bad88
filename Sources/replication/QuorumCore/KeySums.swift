// Sums over the records of a virtual range, kept up as records change, so that replicas find where they differ.
//
// A hash tree whose nodes begin at keys that their own hash chooses, as in prolly trees: equal keys give equal
// nodes, in whatever order they came. Sums are added, so any cut will do, and coarser ones follow from finer ones.

import KVBase

/// The checksum and number of the records from `start` up to the next part, by which replicas
/// compare a key range.
public struct KeyPart: Hashable, Sendable {
    public var start: Bytes
    /// The total of `QuorumRecord.sum(of:)` over the records, including tombstones.
    public var sum: UInt64
    public var count: Int

    public init(start: Bytes, sum: UInt64 = 0, count: Int = 0) {
        self.start = start
        self.sum = sum
        self.count = count
    }

    mutating func add(_ sum: UInt64, _ count: Int) {
        self.sum &+= sum
        self.count += count
    }
}

/// A range to compare in one step, divided at each key whose hash ends in `bits` zero bits.
public struct ComparedRange: Hashable, Sendable {
    public var range: KeyRange
    public var bits: Int

    public init(range: KeyRange, bits: Int) {
        self.range = range
        self.bits = bits
    }

    func cuts(at key: Bytes) -> Bool {
        key.withUnsafeBytes { stableHash($0) }.trailingZeroBitCount >= bits
    }
}

/// Builds the parts of a compared range from records or finer parts, added in order. The last part
/// absorbs whatever exceeds the size of a response.
public struct KeyParts: Sendable {
    public static let countMax = 1_024
    /// The limit on the total size of the parts' start keys, since a frame holds at most 16 MiB.
    public static let bytesMax = 2 << 20

    public let compared: ComparedRange
    public private(set) var parts: [KeyPart]
    private var byteCount = 0

    public init(_ compared: ComparedRange) {
        self.compared = compared
        parts = [KeyPart(start: compared.range.start)]
    }

    private var isFull: Bool { parts.count >= Self.countMax || byteCount >= Self.bytesMax }

    /// Whether the caller may stop adding keys: each key gets its own part (`bits` is 0), the response is full, and its
    /// last part has several keys, which tells the reader that the list is incomplete.
    public var isDone: Bool { compared.bits == 0 && isFull && parts[parts.count - 1].count > 1 }

    public mutating func add(_ key: Bytes, sum: UInt64, count: Int = 1) {
        if !isFull, key != parts[parts.count - 1].start, compared.cuts(at: key) {
            parts.append(KeyPart(start: key))
            byteCount += key.count
        }
        parts[parts.count - 1].add(sum, count)
    }
}

/// The leaves of one replica's checksum tree, kept in memory. Checkpoints write the changed leaves,
/// and log entries record their deltas.
///
/// Invariants: the first leaf begins where the range does, starts increase, and the leaves' sums
/// add up to those of all records.
public struct KeySums: Sendable {
    /// A pending split of a leaf at the key `range.start`. The caller must count the records in `range` as of the
    /// `replace` that caused the split, or as of `beginCount`, and then call `finishCut`.
    public struct Cut: Hashable, Sendable {
        public let range: KeyRange
        /// The changes to the checksum and count of `range` since the split was created, or since `beginCount` was last
        /// called.
        fileprivate var since: KeyPart
    }

    public let range: KeyRange
    /// The base-2 logarithm of the average number of records in a leaf.
    public let leafBits: Int
    public private(set) var leaves: [KeyPart]
    /// The number of records in all leaves.
    public private(set) var recordCount: Int
    /// The pending split of a leaf, if any. Only one is pending at a time; skipping other splits only makes leaves
    /// larger.
    public private(set) var cut: Cut?

    /// Creates the checksums of `range`. `leaves` comes from a checkpoint, and is empty if the range has no records.
    public init(range: KeyRange, leafBits: Int, leaves: [KeyPart] = []) {
        self.range = range
        self.leafBits = leafBits
        self.leaves = leaves.isEmpty ? [KeyPart(start: range.start)] : leaves
        recordCount = leaves.reduce(0) { $0 + $1.count }
    }

    /// Updates the checksums for a change of the key's record from `old` to `new`, where nil means no record. Adding a
    /// key may create a pending split (`cut`). The key must be in `range`.
    public mutating func replace(_ key: Bytes, _ old: QuorumRecord?, by new: QuorumRecord?) {
        let sum = (new?.sum(of: key) ?? 0) &- (old?.sum(of: key) ?? 0)
        let count = (new == nil ? 0 : 1) - (old == nil ? 0 : 1)
        let leaf = leaf(of: key)
        leaves[leaf].add(sum, count)
        recordCount += count
        if cut?.range.contains(key) == true {
            cut?.since.add(sum, count)
        } else if cut == nil, old == nil, leaves[leaf].start != key,
            ComparedRange(range: range, bits: leafBits).cuts(at: key)
        {
            cut = Cut(range: KeyRange(start: key, end: end(of: leaf)), since: KeyPart(start: key))
        }
    }

    /// Records that counting the records of the pending split's range starts now, so that earlier changes to the range
    /// are not added twice.
    public mutating func beginCount() {
        if let start = cut?.range.start { cut?.since = KeyPart(start: start) }
    }

    public func leaf(holding key: Bytes) -> KeyPart { leaves[leaf(of: key)] }

    /// Completes the pending split of a leaf. `sum` and `count` are the checksum and number of the records that were in
    /// the split's range when counting began.
    public mutating func finishCut(sum: UInt64, count: Int) {
        guard var part = cut?.since else { return }
        part.add(sum, count)
        let leaf = leaf(of: part.start)
        leaves[leaf].add(0 &- part.sum, -part.count)
        leaves.insert(part, at: leaf + 1)
        cut = nil
    }

    /// Divides a range into parts using the leaves alone. Returns nil if the request is finer than the leaves, or if
    /// its bounds are not leaf boundaries; the records must then be read (`KeyParts`).
    public func parts(of compared: ComparedRange) -> [KeyPart]? {
        let first = leaf(of: compared.range.start)
        guard compared.bits >= leafBits, leaves[first].start == compared.range.start else {
            return nil
        }
        var parts = KeyParts(compared)
        var leaf = first
        while leaf < leaves.count, compared.range.contains(leaves[leaf].start) {
            parts.add(leaves[leaf].start, sum: leaves[leaf].sum, count: leaves[leaf].count)
            leaf += 1
        }
        return leaf == leaves.count && compared.range.end == range.end
            || leaf < leaves.count && leaves[leaf].start == compared.range.end ? parts.parts : nil
    }

    // MARK: Helpers

    /// Returns the index of the last leaf that begins at or before the key.
    private func leaf(of key: Bytes) -> Int {
        leaves.dropFirst().partitioningIndex { compareBytes($0.start, key) > 0 } - 1
    }

    private func end(of leaf: Int) -> Bytes? {
        leaf + 1 < leaves.count ? leaves[leaf + 1].start : range.end
    }
}
