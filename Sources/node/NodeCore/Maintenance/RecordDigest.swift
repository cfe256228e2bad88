import KVBase

/// A digest of the keys, sequencers, flags and values of records, added in key order. Replicas with the same records
/// have the same digest, whatever their engines and stores.
public struct RecordDigest: Equatable, Sendable {
    /// A record without its content.
    private struct Head: Sendable {
        var keyHash: UInt64
        var sequencer: Sequencer
        var flags: UInt8
    }

    /// The number of records in the digest.
    public private(set) var records: UInt64 = 0
    /// The digest of the records before `pending`.
    private var folded: UInt64 = 0
    /// The records whose contents are in `batch`.
    private var pending: [Head] = []
    private var batch = StableHashBatch()

    public init() {}

    public var value: UInt64 {
        var whole = self
        whole.foldPending()
        return whole.folded
    }

    public static func == (left: Self, right: Self) -> Bool {
        left.records == right.records && left.value == right.value
    }

    /// Adds the next record. `body` is its flags byte followed by its content.
    public mutating func add(
        _ routedKey: UnsafeRawBufferPointer, _ sequencer: Sequencer, _ body: UnsafeRawBufferPointer
    ) {
        records += 1
        let head = Head(
            keyHash: stableHash(routedKey), sequencer: sequencer, flags: body.isEmpty ? 0 : body[0])
        let content = body.isEmpty ? body : UnsafeRawBufferPointer(rebasing: body[1..<body.count])
        if StableHashBatch.isWorthwhile(byteCount: content.count) {
            pending.append(head)
            batch.append(content)
            if batch.isFull { foldPending() }
        } else {
            if !pending.isEmpty { foldPending() }
            fold(head, contentHash: stableHash(content))
        }
    }

    private mutating func foldPending() {
        let hashes = batch.takeHashes()
        for index in pending.indices { fold(pending[index], contentHash: hashes[index]) }
        pending.removeAll(keepingCapacity: true)
    }

    private mutating func fold(_ head: Head, contentHash: UInt64) {
        let sequencer = head.sequencer
        folded = SeededRandom.mix(folded ^ head.keyHash)
        folded = SeededRandom.mix(folded &+ sequencer.time)
        folded = SeededRandom.mix(
            folded &+ UInt64(sequencer.counter) << 32 &+ UInt64(sequencer.node.rawValue))
        folded = SeededRandom.mix(folded ^ contentHash &+ UInt64(head.flags))
    }
}

extension OwnedShard {
    /// Returns whether a comparison of replicas includes the record with this version. It includes all records but
    /// tombstones, and the tombstones that a running import depends on. Each replica drops other tombstones at a
    /// different time.
    public func isCompared(_ version: RecordVersion) -> Bool {
        guard version.isTombstone else { return true }
        if case .importing(_, let floor, _) = phase { return version.sequencer > floor }
        return false
    }
}
