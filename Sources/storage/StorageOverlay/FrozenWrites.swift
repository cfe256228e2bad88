import KVBase
import StorageAPI

/// An immutable view of recent writes, for any thread. It keeps its records' memory alive.
public struct FrozenWrites: Sendable {
    let runs: [SortedRun]
    public let deleted: DeletedRanges
    public let size: RecentSize
    let memory: [RecordMemory.Segment]
}

/// Iterates forward over the newest change of each key in some layers of recent writes. Keys and
/// values are valid as long as the cursor lives.
public final class RecentCursor: ChangeCursor {
    /// The unread records of one sorted run.
    private struct Head {
        var key: UnsafeRawBufferPointer
        var next: UnsafePointer<RecentRecord>
        var end: UnsafePointer<RecentRecord>
        /// The index of the run's layer, where 0 is the newest.
        var layer: Int

        static func isBefore(_ a: Head, _ b: Head) -> Bool {
            let order = compareBytes(a.key, b.key)
            if order != 0 { return order < 0 }
            if a.layer != b.layer { return a.layer < b.layer }
            return a.next.pointee.order > b.next.pointee.order
        }
    }

    private let layers: [FrozenWrites]
    private let deletesRanges: Bool
    /// A binary min-heap with the next record in front.
    private let heads: UnsafeMutablePointer<Head>
    @exclusivity(unchecked) private var count = 0

    /// The current key. Like the following members, it requires `isValid`.
    @exclusivity(unchecked) public private(set) var key = UnsafeRawBufferPointer(
        start: nil, count: 0)
    /// The current value; nil if the key was deleted.
    @exclusivity(unchecked) public private(set) var value: UnsafeRawBufferPointer?
    /// Whether a newer range deletion covers the current key.
    @exclusivity(unchecked) public private(set) var isInDeletedRange = false
    public var isValid: Bool { count > 0 }

    /// Creates a cursor at the first key that is not below `from`. `layers` must be ordered newest first.
    public init(_ layers: [FrozenWrites], from: UnsafeRawBufferPointer) {
        self.layers = layers
        deletesRanges = layers.contains { !$0.deleted.isEmpty }
        heads = .allocate(capacity: layers.reduce(1) { $0 + $1.runs.count })
        for (layer, writes) in layers.enumerated() {
            for run in writes.runs {
                let next = from.isEmpty ? run.start : run.lowerBound(from)
                guard next < run.end else { continue }
                (heads + count).initialize(
                    to: Head(key: next.pointee.key, next: next, end: run.end, layer: layer))
                count += 1
            }
        }
        for index in stride(from: count / 2 - 1, through: 0, by: -1) { sink(from: index) }
        loadFirst()
    }

    deinit { heads.deallocate() }

    /// Moves to the next key, skipping older changes of the current one.
    public func next() {
        let former = key
        repeat { advanceFirst() } while count > 0 && compareBytes(heads[0].key, former) == 0
        loadFirst()
    }

    /// Returns a range that one of the layers has deleted and that contains `key`, a key of the on-disk store; nil if
    /// there is none.
    public func deletedRange(around key: UnsafeRawBufferPointer) -> KeyRange? {
        guard deletesRanges else { return nil }
        for layer in layers {
            if let part = layer.deleted.part(around: key) { return part.range }
        }
        return nil
    }

    private func loadFirst() {
        guard count > 0 else { return }
        key = heads[0].key
        isInDeletedRange = deletesRanges && isDeletedLater()
        value = isInDeletedRange ? nil : heads[0].next.pointee.value
    }

    private func isDeletedLater() -> Bool {
        let (layer, order) = (heads[0].layer, heads[0].next.pointee.order)
        if let part = layers[layer].deleted.part(around: key), part.order > order { return true }
        return layers[..<layer].contains { $0.deleted.part(around: key) != nil }
    }

    private func advanceFirst() {
        heads[0].next += 1
        if heads[0].next < heads[0].end {
            heads[0].key = heads[0].next.pointee.key
        } else {
            count -= 1
            heads[0] = heads[count]
        }
        sink(from: 0)
    }

    private func sink(from start: Int) {
        var index = start
        while 2 * index + 1 < count {
            var child = 2 * index + 1
            if child + 1 < count, Head.isBefore(heads[child + 1], heads[child]) { child += 1 }
            guard Head.isBefore(heads[child], heads[index]) else { return }
            swap(&heads[child], &heads[index])
            index = child
        }
    }
}
