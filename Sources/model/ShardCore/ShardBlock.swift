import KVBase

/// The shard that holds a routed key, with its epoch and group.
public struct ShardLocation: Hashable, Sendable {
    public var shard: ShardID
    public var epoch: Epoch
    public var group: GroupID

    public init(shard: ShardID, epoch: Epoch, group: GroupID) {
        self.shard = shard
        self.epoch = epoch
        self.group = group
    }
}

/// A packed run of adjacent shards: a leaf of a `ShardIndex`. It holds 16 bytes per shard, the
/// start keys, and an 8-byte search prefix of every eighth key, in allocations of exactly that
/// size.
///
/// Invariants: the start keys rise strictly. A block that is searched is sealed, and is replaced
/// whole when a start key changes; a location is changed in place.
struct ShardBlock: Sendable {
    struct Entry: Sendable {
        /// The offset in `keys` at which this shard's start key ends. The key begins at the previous entry's `keyEnd`.
        var keyEnd: UInt32
        var location: ShardLocation
    }

    /// The most shards in a block. A block that exceeds this or `keyBytesMax` is split, unless it has only one shard.
    static let entriesMax = 128
    static let keyBytesMax = 16 << 10
    /// A block with fewer entries is merged with a neighbour.
    static let entriesMin = 32
    private static let entriesPerWord = 8

    private(set) var entries: [Entry] = []
    private(set) var keys: Bytes = []
    /// For every eighth start key, the 8 bytes after the common prefix as an integer (`KeyWord`), to speed up searches.
    private var words: [UInt64] = []
    /// The length of the prefix that all start keys share, and with which `keys` therefore begins.
    /// The empty start key of a table's first shard does not count.
    private var commonBytes = 0

    init(reservingEntries count: Int, keyBytes: Int) {
        entries.reserveCapacity(count)
        keys.reserveCapacity(keyBytes)
    }

    /// Computes the search prefixes, which makes the block ready for lookups. Nothing may be appended afterwards.
    mutating func seal() {
        let first = keyRange(keyRange(0).isEmpty ? min(1, count - 1) : 0)
        commonBytes = commonByteCount(keys[first], keys[keyRange(count - 1)])
        words = keys.withUnsafeBytes { keys in
            stride(from: 0, to: count, by: Self.entriesPerWord).map { slot in
                KeyWord.of(UnsafeRawBufferPointer(rebasing: keys[keyRange(slot)]), at: commonBytes)
            }
        }
    }

    var count: Int { entries.count }
    var memoryBytes: Int {
        entries.capacity * MemoryLayout<Entry>.stride + keys.capacity
            + words.capacity * MemoryLayout<UInt64>.stride + 3 * arrayHeaderBytes
    }

    mutating func append(start: UnsafeRawBufferPointer, _ location: ShardLocation) {
        keys.append(contentsOf: start)
        entries.append(Entry(keyEnd: UInt32(keys.count), location: location))
    }

    mutating func append(_ other: ShardBlock, _ slots: Range<Int>) {
        other.keys.withUnsafeBytes { bytes in
            for slot in slots {
                append(
                    start: UnsafeRawBufferPointer(rebasing: bytes[other.keyRange(slot)]),
                    other.entries[slot].location)
            }
        }
    }

    mutating func relocate(_ slot: Int, to location: ShardLocation) {
        entries[slot].location = location
    }

    func keyRange(_ slot: Int) -> Range<Int> {
        (slot == 0 ? 0 : Int(entries[slot - 1].keyEnd))..<Int(entries[slot].keyEnd)
    }

    func keyBytes(of slots: Range<Int>) -> Int {
        slots.isEmpty
            ? 0 : keyRange(slots.upperBound - 1).upperBound - keyRange(slots.lowerBound).lowerBound
    }

    func start(_ slot: Int) -> Bytes { Bytes(keys[keyRange(slot)]) }

    /// Compares the start key of the shard at `slot` with `key`. The result is negative if the start key is lower, 0 if
    /// equal, and positive if higher.
    @inline(__always)
    func compareStart(_ slot: Int, _ key: UnsafeRawBufferPointer) -> Int {
        keys.withUnsafeBytes {
            compareBytes(UnsafeRawBufferPointer(rebasing: $0[keyRange(slot)]), key)
        }
    }

    /// Returns the index of the last entry whose start key is at most `key`, or 0 if there is no such entry.
    func slot(of key: UnsafeRawBufferPointer) -> Int {
        keys.withUnsafeBytes { bytes in
            if commonBytes > 0 {
                let order = compareBytes(
                    UnsafeRawBufferPointer(rebasing: key.prefix(commonBytes)),
                    UnsafeRawBufferPointer(rebasing: bytes[..<commonBytes]))
                if order != 0 { return order < 0 ? 0 : count - 1 }
            }
            let word = KeyWord.of(key, at: commonBytes)
            return entries.withUnsafeBufferPointer { entries in
                func isAtMost(_ slot: Int) -> Bool {
                    let start = slot == 0 ? 0 : Int(entries[slot - 1].keyEnd)
                    let end = Int(entries[slot].keyEnd)
                    return compareBytes(UnsafeRawBufferPointer(rebasing: bytes[start..<end]), key)
                        <= 0
                }
                var low = 0
                var high = words.count
                words.withUnsafeBufferPointer { words in
                    while high - low > 1 {
                        let middle = (low + high) / 2
                        let isLow =
                            words[middle] == word
                            ? isAtMost(middle * Self.entriesPerWord) : words[middle] < word
                        if isLow { low = middle } else { high = middle }
                    }
                }
                low *= Self.entriesPerWord
                high = min(low + Self.entriesPerWord, entries.count)
                while high - low > 1 {
                    let middle = (low + high) / 2
                    if isAtMost(middle) { low = middle } else { high = middle }
                }
                return low
            }
        }
    }

    /// Splits this block into equal blocks, as many as `entriesMax` and `keyBytesMax` call for, each ready for lookups.
    /// Returns no blocks if it is empty.
    func cut() -> [ShardBlock] {
        let pieces = min(
            max(
                (count + Self.entriesMax - 1) / Self.entriesMax,
                (keys.count + Self.keyBytesMax - 1) / Self.keyBytesMax),
            count)
        if count == 0 { return [] }
        if pieces == 1 {
            var block = self
            block.seal()
            return [block]
        }
        return (0..<pieces).map { piece in
            let slots = count * piece / pieces..<count * (piece + 1) / pieces
            var block = ShardBlock(reservingEntries: slots.count, keyBytes: keyBytes(of: slots))
            block.append(self, slots)
            block.seal()
            return block
        }
    }
}

/// Eight bytes of a key as an integer that sorts like those bytes, for fast comparison.
enum KeyWord {
    /// Returns the 8 bytes of `key` from `offset` on as a big-endian integer, padded with zeros. If two keys agree
    /// before `offset`, the one with the lower result is lower. Equal results decide nothing.
    @inline(__always)
    static func of(_ key: UnsafeRawBufferPointer, at offset: Int) -> UInt64 {
        if key.count >= offset + 8 {
            return UInt64(bigEndian: key.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
        }
        var word: UInt64 = 0
        var index = offset
        while index < key.count {
            word |= UInt64(key[index]) << UInt64(56 - 8 * (index - offset))
            index += 1
        }
        return word
    }
}

/// The overhead of an array's heap buffer, in bytes.
let arrayHeaderBytes = 32
