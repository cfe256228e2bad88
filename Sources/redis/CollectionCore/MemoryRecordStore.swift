// A `RecordStore` in memory that counts its accesses: the reference for tests of anything that runs on a store.

import KVBase
import ValueCore

public final class MemoryRecordStore: RecordStore {
    public struct Usage: Hashable, Sendable {
        public var pageReads = 0
        public var pageWrites = 0
        public var valueWrites = 0
    }

    public var now = Timestamp(milliseconds: 1_000_000)
    public var allowsPages = true
    public var formatVersion = FormatVersion.highest
    /// The values by key, including expired ones.
    public private(set) var values: [Bytes: NewValue] = [:]
    public private(set) var pages: [PageID: Bytes] = [:]
    /// The page reads and the writes since the latest call of `atomically` began.
    public private(set) var usage = Usage()

    private var generator: SeededRandom
    private var clock = SequencerClock(node: NodeID(1))
    private var sequencers: [Bytes: Sequencer] = [:]
    private var oldValues: [(Bytes, NewValue?)] = []
    private var oldPages: [(PageID, Bytes?)] = []

    public init(seed: UInt64 = 1) { generator = SeededRandom(seed: seed) }

    /// Runs one command, and discards its writes if it throws.
    public func atomically<Value>(_ body: () throws -> Value) rethrows -> Value {
        (usage, oldValues, oldPages) = (Usage(), [], [])
        do {
            return try body()
        } catch {
            for (key, value) in oldValues.reversed() { values[key] = value }
            for (page, content) in oldPages.reversed() { pages[page] = content }
            throw error
        }
    }

    public func value(of key: Bytes) throws(DatabaseError) -> NewValue? {
        guard let value = values[key] else { return nil }
        let isLive = try value.withStored { (stored) throws(DatabaseError) in
            try stored.found(at: now) != nil
        }
        return isLive ? value : nil
    }

    public func setValue(_ value: NewValue?, of key: Bytes) {
        precondition(value?.content.count ?? 0 <= Limits.valueBytesMax + StoredValue.overheadMax)
        usage.valueWrites += 1
        oldValues.append((key, values[key]))
        values[key] = value
        sequencers[key] = nil
    }

    public func page(_ page: PageID, of key: Bytes) throws(DatabaseError) -> Bytes? {
        usage.pageReads += 1
        return pages[page]
    }

    public func setPage(_ page: PageID, of key: Bytes, to content: Bytes?) {
        precondition(content?.count ?? 0 <= StoredValue.pageBytesMax)
        usage.pageWrites += 1
        oldPages.append((page, pages[page]))
        pages[page] = content
    }

    public func nextRandom() -> UInt64 { generator.next() }

    public func nextSequencer() -> Sequencer { clock.issue(1, wallClock: 0) }

    public func sequencer(of key: Bytes) -> Sequencer {
        if sequencers[key] == nil { sequencers[key] = nextSequencer() }
        return sequencers[key]!
    }
}
