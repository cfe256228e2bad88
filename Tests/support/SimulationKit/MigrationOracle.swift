// What must hold in the migration simulation after every event.

import KVBase
import NodeCore
import ShardCore

/// Sees all groups at once and remembers every version that a key ever had.
struct MigrationOracle {
    private struct Ownership: Hashable {
        var shard: ShardID
        var epoch: Epoch
    }

    /// A shard in a group. A class, so that the checks of each key copy one reference.
    private final class Holding {
        let group: GroupID
        let owned: OwnedShard
        let records: [Bytes: MigrationRecord]
        /// The positions of its keys in `MigrationSimulation.keys`.
        let positions: Range<Int>

        init(_ owned: OwnedShard, in group: GroupID, records: [Bytes: MigrationRecord]) {
            (self.group, self.owned, self.records) = (group, owned, records)
            let range = owned.shard.range
            positions =
                MigrationSimulation.keys.drop { !range.contains($0) }
                .prefix { range.contains($0) }.indices
        }
    }

    struct Version {
        var sequencer: Sequencer
        /// Nil for a delete.
        var deadline: Timestamp?
        /// Since when somebody knows that it is over, in reads that ended.
        var overSince: Int?
    }

    /// Per key its versions in the order in which they took effect.
    private var history = [[Version]](repeating: [], count: MigrationSimulation.keys.count)
    private var owners: [Ownership: GroupID] = [:]
    /// The highest with which each shard was written. For look-up only.
    private var epochs: [ShardID: Epoch] = [:]
    /// How many ended.
    private(set) var reads = 0

    static func position(_ key: Bytes) -> Int { Int(key[0]) - Int(UInt8(ascii: "a")) }

    /// How many versions the key had.
    func count(_ key: Bytes) -> Int { history[Self.position(key)].count }

    /// The record's sequencer after `count` versions, be it over or not; `.zero` for none.
    private func visible(_ key: Bytes, after count: Int) -> Sequencer {
        guard count > 0 else { return .zero }
        let version = history[Self.position(key)][count - 1]
        return version.deadline == nil ? .zero : version.sequencer
    }

    /// A client's write took effect.
    mutating func wrote(_ write: MigrationWrite, group: GroupID) throws(Violation) {
        let ownership = Ownership(shard: write.shard, epoch: write.epoch)
        if let owner = owners[ownership], owner != group {
            throw Violation(
                description: "shard \(write.shard) of epoch \(write.epoch) was written in group"
                    + " \(owner) and in \(group)")
        }
        owners[ownership] = group
        // The end of a move raises the epoch, and lets those of the one before pass.
        let highest = max(epochs[write.shard] ?? write.epoch, write.epoch)
        guard write.epoch.next() >= highest else {
            throw Violation(
                description:
                    "shard \(write.shard) was written with epoch \(write.epoch) after \(highest)")
        }
        epochs[write.shard] = highest
        let position = Self.position(write.key)
        if let last = history[position].last, write.sequencer <= last.sequencer {
            throw Violation(
                description: "key \(write.key): \(write.sequencer) in group \(group) follows"
                    + " \(last.sequencer)")
        }
        var before = visible(write.key, after: history[position].count)
        if let deadline = history[position].last?.deadline, write.time > deadline { before = .zero }
        if let found = write.found, found != before {
            throw Violation(
                description: "key \(write.key): a write that found \(found) took effect on"
                    + " \(before)")
        }
        history[position].append(Version(sequencer: write.sequencer, deadline: write.deadline))
    }

    /// A read answered with this sequencer (`.zero`: no record). It must have been the key's version
    /// at some moment since the read began, when `count` versions were there and `reads` reads had ended. What one
    /// of those knew to be over must not come back. Returns the first such moment, as a count of versions.
    @discardableResult
    mutating func read(
        _ key: Bytes, _ sequencer: Sequencer, since count: Int, _ reads: Int
    ) throws(Violation) -> Int {
        let now = self.count(key)
        let position = Self.position(key)
        self.reads += 1
        for moment in count...now where visible(key, after: moment) == sequencer {
            guard sequencer != .zero, let since = history[position][moment - 1].overSince,
                since <= reads
            else { return moment }
            throw Violation(description: "key \(key): a read saw \(sequencer), which was over")
        }
        let passing = (count...now).filter { moment in
            moment > 0 && history[position][moment - 1].deadline ?? .never != .never
        }
        if sequencer == .zero, let moment = passing.first {
            // Of several nobody can tell which one it was.
            if passing.count == 1, history[position][moment - 1].overSince == nil {
                history[position][moment - 1].overSince = self.reads
            }
            return moment
        }
        throw Violation(
            description: "key \(key): a read saw \(sequencer), the key was at"
                + " \(visible(key, after: count))...\(visible(key, after: now))")
    }

    // MARK: After every event

    func check(_ groups: [MigrationReplica], map: [Shard]) throws(Violation) {
        guard ShardIndex(tiling: map) != nil else {
            throw Violation(description: "the shards do not tile the table: \(map)")
        }
        try check(groups)
    }

    /// Together the groups hold what took effect, and one of them at most takes writes of a key.
    func check(_ groups: [MigrationReplica]) throws(Violation) {
        let holdings = groups.flatMap { replica in
            replica.state.shards.elements.map {
                [group = replica.group, records = replica.records] in
                Holding($0, in: group, records: records)
            }
        }
        for key in MigrationSimulation.keys {
            let version = try effective(key, holdings)
            let expected = visible(key, after: count(key))
            let found = version.map { $0.isTombstone ? .zero : $0.sequencer } ?? .zero
            guard found == expected else {
                throw Violation(
                    description: "key \(key): the groups hold \(found), acknowledged was"
                        + " \(expected)")
            }
        }
    }

    /// Between operations the groups hold what the map shows, whatever old commands still come.
    func checkIdle(_ groups: [MigrationGroup], map: [Shard]) throws(Violation) {
        for shard in map {
            let held = groups[Int(shard.group.rawValue) - 1].state.shards[shard.id]
            guard let held, held.phase == .owned, held.shard.epoch == shard.epoch,
                held.shard.range == shard.range
            else {
                throw Violation(
                    description: "the map shows \(shard), its group holds"
                        + " \(String(describing: held))")
            }
        }
    }

    /// The newest version of a key by the rules that readers follow.
    private func effective(
        _ key: Bytes, _ holdings: [Holding]
    ) throws(Violation) -> RecordVersion? {
        var writer: Holding?
        var frozen: Holding?
        var previous = GroupID.none
        let position = Self.position(key)
        for held in holdings where held.positions.contains(position) {
            guard held.group != previous else {
                throw Violation(description: "group \(held.group) holds key \(key) twice")
            }
            previous = held.group
            if case .fenced = held.owned.phase {
                if frozen.map({ $0.owned.shard.epoch < held.owned.shard.epoch }) ?? true {
                    frozen = held
                }
            } else if let other = writer {
                throw Violation(
                    description: "key \(key) may be written in groups \(other.group) and"
                        + " \(held.group)")
            } else {
                writer = held
            }
        }
        guard let held = writer ?? frozen else {
            throw Violation(description: "no group holds key \(key)")
        }
        let own = held.records[key]?.version
        let other: GroupID
        switch held.owned.phase {
        case .owned, .fenced(_, _, isWhole: true): return own
        case .fenced(let target, _, isWhole: false): other = target
        case .importing(.archive, _, _): return nil
        case .importing(.group(let source), _, _):
            if key.withUnsafeBytes({ held.owned.isFinal($0) }) { return own }
            other = source
        }
        let base = holdings.first { $0.group == other && $0.owned.shard.id == held.owned.shard.id }
        guard let base else {
            throw Violation(
                description: "key \(key): group \(held.group) still needs group \(other), which"
                    + " gave the shard up")
        }
        return newer(own, base.records[key]?.version)
    }
}

/// The version that a dual read answers with.
func newer(_ first: RecordVersion?, _ second: RecordVersion?) -> RecordVersion? {
    guard let first else { return second }
    guard let second else { return first }
    return first.sequencer >= second.sequencer ? first : second
}
