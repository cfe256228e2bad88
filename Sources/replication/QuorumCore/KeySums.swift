// Sums over the records of a virtual range, kept up as records change, so that replicas find where they differ.
//
// A hash tree whose nodes begin at keys that their own hash chooses, as in prolly trees: equal keys give equal
// nodes, in whatever order they came. Sums are added, so any cut will do, and coarser ones follow from finer ones.

import KVBase

/// Neighbouring records, from `start` to the next part.
public struct KeyPart: Hashable, Sendable {
    public var start: Bytes
    /// Of `QuorumRecord.sum(of:)`, tombstones included.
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

/// What is compared in one step: a range, cut at each key whose hash ends in `bits` zeros. 0 cuts at every key.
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

/// The parts of a compared range, from records or finer parts that are added in order. The last one takes what is
/// too much for an answer.
public struct KeyParts: Sendable {
    public static let countMax = 1_024
    /// Of their starts: frames hold no more than 16 MiB.
    public static let bytesMax = 2 << 20

    public let compared: ComparedRange
    public private(set) var parts: [KeyPart]
    private var byteCount = 0

    public init(_ compared: ComparedRange) {
        self.compared = compared
        parts = [KeyPart(start: compared.range.start)]
    }

    private var isFull: Bool { parts.count >= Self.countMax || byteCount >= Self.bytesMax }

    /// Single keys are told, and the last part only says that there are more: what would be added to it is of no use.
    public var isDone: Bool { compared.bits == 0 && isFull && parts[parts.count - 1].count > 1 }

    public mutating func add(_ key: Bytes, sum: UInt64, count: Int = 1) {
        if !isFull, key != parts[parts.count - 1].start, compared.cuts(at: key) {
            parts.append(KeyPart(start: key))
            byteCount += key.count
        }
        parts[parts.count - 1].add(sum, count)
    }
}

/// The leaves of one replica's tree. In memory; checkpoints write those that changed, and log entries say by how much
/// they change them.
///
/// Invariants: the first leaf begins where the range does; starts rise; the sums of all leaves are those of all records.
public struct KeySums: Sendable {
    /// A new start within a leaf: the records in `range` are to be counted as they were when `replace` had made it.
    public struct Cut: Hashable, Sendable {
        public let range: KeyRange
        /// What has changed there since.
        fileprivate var since: KeyPart
    }

    public let range: KeyRange
    /// A leaf has 2 to the power of this many records, on average.
    public let leafBits: Int
    public private(set) var leaves: [KeyPart]
    /// Of all leaves.
    public private(set) var recordCount: Int
    /// One at a time: what comes up meanwhile stays uncut, which costs detail and nothing else.
    public private(set) var cut: Cut?

    /// `leaves` come from a checkpoint; none: an empty range.
    public init(range: KeyRange, leafBits: Int, leaves: [KeyPart] = []) {
        self.range = range
        self.leafBits = leafBits
        self.leaves = leaves.isEmpty ? [KeyPart(start: range.start)] : leaves
        recordCount = leaves.reduce(0) { $0 + $1.count }
    }

    /// The replica holds `new` of the key instead of `old`. Precondition: the key is in the range.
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

    /// The records in the cut's range are counted as they are now, not as they were when it was made.
    public mutating func beginCount() {
        if let start = cut?.range.start { cut?.since = KeyPart(start: start) }
    }

    /// The leaf that a key belongs to.
    public func leaf(holding key: Bytes) -> KeyPart { leaves[leaf(of: key)] }

    /// `sum` and `count` are those of the records that were in the cut's range when it was made.
    public mutating func finishCut(sum: UInt64, count: Int) {
        guard var part = cut?.since else { return }
        part.add(sum, count)
        let leaf = leaf(of: part.start)
        leaves[leaf].add(0 &- part.sum, -part.count)
        leaves.insert(part, at: leaf + 1)
        cut = nil
    }

    /// Nil: finer than the leaves are, so that the records have to be read (`KeyParts`).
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

    /// The last one that begins at or before the key.
    private func leaf(of key: Bytes) -> Int {
        var low = 0
        var high = leaves.count
        while high - low > 1 {
            let middle = (low + high) / 2
            if compareBytes(leaves[middle].start, key) <= 0 { low = middle } else { high = middle }
        }
        return low
    }

    private func end(of leaf: Int) -> Bytes? {
        leaf + 1 < leaves.count ? leaves[leaf + 1].start : range.end
    }
}
