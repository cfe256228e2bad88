// Backup retention. Never deletes the last chain that restores a retained state.

import KVBase
import ShardCore

/// The clock readings from which backup retention takes the current time. It compares several, so that a single clock
/// that jumps ahead cannot make the backup expire.
public struct RetentionClocks: Hashable, Sendable {
    /// The controller's clock. All these times are in nanoseconds since 1970.
    public var controller: UInt64
    public var nodes: [UInt64]
    /// The time that the object store's responses report, in nanoseconds since 1970; nil if the backup is in a
    /// directory.
    public var store: UInt64?
    /// When the newest backup object was written, in nanoseconds since 1970. It caps `now`, so that a stalled backup
    /// does not expire.
    public var newestObject: UInt64

    public init(controller: UInt64, nodes: [UInt64], store: UInt64?, newestObject: UInt64) {
        self.controller = controller
        self.nodes = nodes
        self.store = store
        self.newestObject = newestObject
    }

    /// The time that retention uses: the lowest of the controller's, store's and median node's clocks and
    /// `newestObject`. Nil if those three clocks differ by over a minute, which stops all deletion.
    public var now: UInt64? {
        let sorted = nodes.sorted()
        let clocks = [controller, store, sorted.isEmpty ? nil : sorted[sorted.count / 2]]
            .compactMap { $0 }
        guard let lowest = clocks.min(), let highest = clocks.max(),
            highest - lowest <= Self.differenceMax
        else { return nil }
        return min(lowest, newestObject)
    }

    private static let differenceMax: UInt64 = 60_000_000_000
}

/// The period of changes that retention keeps for some keys: those after `floor`, the sequencer of the oldest retained
/// full copy.
private struct RetainedChain {
    var floor: Sequencer
    /// The sequencer up to which changes are retained; nil retains all later changes.
    var until: Sequencer?

    func needs(_ part: ChangePart) -> Bool {
        part.last > floor && until.map { part.first <= $0 } ?? true
    }
}

extension Coverage {
    /// Returns the names of the objects that retention may delete: those needed neither for a pinned recovery point nor
    /// for any point from `horizon` on. Each key range keeps two full copies from which `horizon` can be restored, or
    /// everything if it has fewer. Unusable objects are never listed, since a missing encryption key may return.
    public func surplus(before horizon: Sequencer) -> [String] {
        var needs = Needs()
        var supersededRanges: [KeyRange: Bool] = [:]
        let ended = streams(endedBefore: horizon)
        let unnamed = tables(unnamedSince: horizon)
        // After a gap, no chain leads to the drop, and no new page will come.
        let gone = unnamed.filter { drops[$0]?.contains { $0.sequencer <= horizon } == true }
        for table in tables {
            for (interval, bases) in basesByInterval(of: table) {
                var chains: [RetainedChain] = []
                let isOver =
                    ended.contains(table)
                    && bases.first.map {
                        unnamed.contains(StreamKey.table(of: interval.start))
                            || isSuperseded(
                                interval.start, $0.partitioning, at: horizon, &supersededRanges)
                    } == true
                // A point within a span is lost, but later ones are not, so the chain must cross
                // it.
                if !isOver, !gone.contains(table) {
                    retain(
                        interval.start, of: table, bases, at: horizon, until: nil, &chains, &needs)
                }
                for recoveryPoint in archive.kept.map(\.recoveryPoint) where recoveryPoint < horizon
                {
                    let early = bases.filter { $0.start.floor <= recoveryPoint }
                    retain(
                        interval.start, of: table, early, at: recoveryPoint, until: recoveryPoint,
                        &chains, &needs)
                }
                needs.chains[table, default: []].append((interval, chains))
            }
        }
        let surplus = archive.pages.map(\.name).filter { !needs.pages.contains($0) }
        return (surplus + surplusSets(needs, before: horizon)).filter(archive.isUsable)
    }

    /// Returns the tables that the catalogue shows as dropped by `horizon`.
    private func tables(unnamedSince horizon: Sequencer) -> Set<TableID> {
        let later = archive.tables.filter { $0.until ?? .highest > horizon }
        return Set(archive.tables.map(\.table.id)).subtracting(later.map(\.table.id))
    }

    private struct Needs {
        var pages: Set<String> = []
        /// The indices in `Archive.sets` of the change sets that restores from retained copies pass through. Sequencers
        /// alone cannot identify them, because the groups' clocks differ.
        var sets: Set<Int> = []
        /// For each table and key interval, in key order, the periods whose changes must be kept.
        var chains: [TableID: [(range: KeyRange, chains: [RetainedChain])]] = [:]

        /// Returns the entries of `chains` whose key intervals overlap the keys of `part`.
        func chains(over part: ChangePart) -> ArraySlice<(range: KeyRange, chains: [RetainedChain])>
        {
            let all = chains[part.table] ?? []
            let start = all.partitioningIndex {
                $0.range.end.map { compareBytes($0, part.range.start) > 0 } ?? true
            }
            let end = all.partitioningIndex { interval in
                part.range.end.map { compareBytes(interval.range.start, $0) >= 0 } ?? false
            }
            return all[start..<max(start, end)]
        }
    }

    /// Records what retention must keep for the key interval that starts at `key`. Adds its starting states (`bases`,
    /// newest first) to `needs` until two of them can restore `recoveryPoint`, and adds the period of their changes, up
    /// to `end` (nil for no limit), to `chains`.
    private func retain(
        _ key: Bytes, of table: TableID, _ bases: [Base], at recoveryPoint: Sequencer,
        until end: Sequencer?,
        _ chains: inout [RetainedChain], _ needs: inout Needs
    ) {
        var intact = 0
        var lowest: Sequencer?
        var cache = WalkCache()
        for base in bases {
            guard intact < Self.chainsMin else { break }
            let walk = logs.walk(
                key, of: table, from: base.start, until: end ?? .highest, along: &cache)
            if case .dropped(let drop) = walk.obstacle, drop <= recoveryPoint { break }
            if base.isUsable, base.start.floor <= recoveryPoint, walk.known >= recoveryPoint {
                intact += 1
            }
            needs.sets.formUnion(walk.sets)
            if let page = base.page { needs.pages.insert(page.name) }
            lowest = base.start.floor
        }
        // The oldest retained chain needs everything that the newer ones do.
        guard let lowest else { return }
        // A database is restored to the end of a timestamp.
        chains.append(RetainedChain(floor: lowest, until: end.map { Sequencer(endOf: $0.time) }))
    }

    /// How many full copies of a key range, each with its later changes, retention keeps: one more than needed, in case
    /// an object is damaged.
    static let chainsMin = 2

    /// Returns the names of the change objects that `needs` does not require. Changes after `horizon`, the start of the
    /// retention period, are always kept, since their table's first full copy may still arrive.
    private func surplusSets(_ needs: Needs, before horizon: Sequencer) -> [String] {
        let floors = needs.chains.values.joined().flatMap(\.chains).map(\.floor)
        let lowest = min(floors.min() ?? .highest, horizon)
        let superseded = archive.superseded
        var needed: Set<String> = []
        for (index, set) in archive.sets.enumerated()
        where !superseded.contains(set.name) && (set.last > lowest || needs.sets.contains(index)) {
            // The set's description proves that nothing is missing between the retained parts.
            needed.insert(set.name)
            for part in set.parts where !needed.contains(part.name) {
                let isNeeded =
                    part.last > horizon
                    || needs.chains(over: part).contains { interval in
                        interval.chains.contains { $0.needs(part) }
                    }
                if isNeeded { needed.insert(part.name) }
            }
        }
        var surplus: [String] = []
        var seen = needed
        for set in archive.sets {
            // A set goes before its parts, which mean nothing without it.
            for name in [set.name] + set.parts.map(\.name) where seen.insert(name).inserted {
                surplus.append(name)
            }
        }
        return surplus
    }
}
