import KVBase

/// Records the last effect of an engine batch on each key, so that an operation sees the earlier operations of its
/// batch. Lookups compare whole keys, not only hashes.
public struct TouchedKeys: Sendable {
    /// The last change that the batch makes to a key.
    public enum Effect: Hashable, Sendable {
        /// The batch writes a record or a tombstone, in the operation at this byte offset of the batch.
        case put(at: Int)
        case deleted
    }

    private struct Slot {
        var keyOffset: Int
        var keyCount: Int
        var hash: UInt64
        var effect: Effect
        /// The slot's position in `indexes`.
        var index: Int
    }

    private var keys: Bytes = []
    private var slots: [Slot] = []
    /// An open-addressing table of indices into `slots`, with linear probing. At least half of its entries are free
    /// (-1). A dictionary would needlessly hash the keys' hashes again.
    private var indexes = [Int32](repeating: -1, count: 64)
    /// The first slot added since `mark`. `rollBack` removes these slots, and restores the effects of earlier ones.
    private var firstNew = 0
    private var overwritten: [(slot: Int, effect: Effect)] = []

    public init() {}

    public mutating func removeAll() {
        for slot in slots { indexes[slot.index] = -1 }
        keys.removeAll(keepingCapacity: true)
        slots.removeAll(keepingCapacity: true)
        keep()
    }

    /// Sets a savepoint for `rollBack`, which lasts until `keep`. No range may be deleted meanwhile.
    public mutating func mark() {
        keep()
        firstNew = slots.count
    }

    public mutating func keep() {
        firstNew = 0
        overwritten.removeAll(keepingCapacity: true)
    }

    /// Undoes everything since `mark`.
    public mutating func rollBack() {
        for (slot, effect) in overwritten.reversed() { slots[slot].effect = effect }
        while slots.count > firstNew {
            // The newest first, so that none is missed that lies behind a place which is free again.
            let slot = slots.removeLast()
            indexes[slot.index] = -1
            keys.removeLast(slot.keyCount)
        }
        keep()
    }

    public mutating func record(_ key: UnsafeRawBufferPointer, hash: UInt64, _ effect: Effect) {
        let (slot, index) = find(key, hash)
        if let slot {
            if slot < firstNew { overwritten.append((slot, slots[slot].effect)) }
            slots[slot].effect = effect
            return
        }
        indexes[index] = Int32(slots.count)
        slots.append(
            Slot(
                keyOffset: keys.count, keyCount: key.count, hash: hash, effect: effect, index: index
            ))
        keys.append(contentsOf: key)
        if 2 * slots.count > indexes.count { grow() }
    }

    /// Records that the batch deletes `range`, by marking the keys in it that the batch has touched so far as deleted.
    public mutating func recordDeletion(of range: KeyRange) {
        keys.withUnsafeBytes { keys in
            for index in slots.indices where slots[index].effect != .deleted {
                let slot = slots[index]
                let key = UnsafeRawBufferPointer(
                    rebasing: keys[slot.keyOffset..<slot.keyOffset + slot.keyCount])
                if range.contains(key) { slots[index].effect = .deleted }
            }
        }
    }

    /// Returns the batch's last effect on the key, or nil if none was recorded.
    public func effect(on key: UnsafeRawBufferPointer, hash: UInt64) -> Effect? {
        find(key, hash).slot.map { slots[$0].effect }
    }

    /// Returns the key's slot if it has one, and its position in `indexes`.
    private func find(_ key: UnsafeRawBufferPointer, _ hash: UInt64) -> (slot: Int?, position: Int)
    {
        var position = firstProbe(of: hash)
        while indexes[position] >= 0 {
            let index = Int(indexes[position])
            let slot = slots[index]
            let isSame =
                slot.hash == hash && slot.keyCount == key.count
                && keys.withUnsafeBytes { keys in
                    compareBytes(
                        UnsafeRawBufferPointer(
                            rebasing: keys[slot.keyOffset..<slot.keyOffset + slot.keyCount]), key)
                        == 0
                }
            if isSame { return (index, position) }
            position = next(position)
        }
        return (nil, position)
    }

    private func firstProbe(of hash: UInt64) -> Int {
        Int(truncatingIfNeeded: hash) & (indexes.count - 1)
    }

    private func next(_ index: Int) -> Int { (index + 1) & (indexes.count - 1) }

    private mutating func grow() {
        indexes = Array(repeating: -1, count: 2 * indexes.count)
        for index in slots.indices {
            var position = firstProbe(of: slots[index].hash)
            while indexes[position] >= 0 { position = next(position) }
            indexes[position] = Int32(index)
            slots[index].index = position
        }
    }
}
