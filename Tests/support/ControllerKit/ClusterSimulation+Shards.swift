// Delays and repeats shard commands, and validates them with the state machine of real nodes
// before the fleet applies them.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

struct GroupShards {
    var state: GroupState
    /// Copies that rest because a controller asked for it.
    var heldUntil: [ShardID: Instant] = [:]
    /// Of the copies under way.
    var copiedBytes: [ShardID: UInt64] = [:]

    init(_ id: GroupID) {
        state = GroupState(
            membership: Membership(
                voters: [Member(replica: ReplicaID(1), node: NodeID(id.rawValue))]))
    }
}

extension ClusterSimulation {
    // MARK: Commands

    /// A command about a shard has reached a node: its group's log takes it in, now or late.
    func enqueue(
        _ command: ShardCommand, in group: GroupID, at index: Int, controllerTerm: Term, id: UInt64
    ) {
        let incarnation = nodes[index].incarnation
        guard nodes[index].leads.contains(group), fleet.hasMajority(group) else {
            return respond(
                CommandOutcome(
                    id: id, controllerTerm: controllerTerm,
                    error: DatabaseError(.notLeader, "not leader")), from: index)
        }
        let isLate = random.chance(latePerMille, in: 1_000)
        let delay: Nanoseconds =
            isLate ? .milliseconds(random.below(1_500)) : .microseconds(100 + random.below(2_000))
        schedule(
            delay,
            .shardCommand(
                group, command, at: index, incarnation: incarnation,
                controllerTerm: controllerTerm, id: id))
        if random.chance(repeatedPerMille, in: 1_000) {
            schedule(
                .milliseconds(random.below(5_000)),
                .shardCommand(
                    group, command, at: index, incarnation: incarnation,
                    controllerTerm: controllerTerm, id: nil))
        }
    }

    func respond(_ outcome: CommandOutcome, from index: Int) {
        guard let connection = shells[index].connection, !random.chance(lostPerMille, in: 1_000)
        else { return }
        schedule(.microseconds(300), .toController(.outcomes(connection, [outcome]), life: life))
    }

    private func append(to group: GroupID) -> Sequencer {
        fleet.groups.update(group) { $0.append() }
        return fleet.groups[group]?.sequencer ?? .zero
    }

    func applyShardCommand(
        _ command: ShardCommand, in group: GroupID
    ) -> (error: DatabaseError?, floor: Sequencer) {
        guard fleet.hasMajority(group), leader(of: group) != nil else {
            return (DatabaseError(.unavailable, "the group cannot commit"), .zero)
        }
        if command.shard == lockedShard { return (.locked(command.shard), .zero) }
        var held = states[group] ?? GroupShards(group)
        let sequencer = append(to: group)
        defer {
            states[group] = held
            checkShards()
        }
        do throws(DatabaseError) {
            let before = held.state.shards[command.shard]
            let effect = try held.state.apply(command, sequencer: sequencer)
            // A repeated command succeeds without effect.
            if held.state.shards[command.shard] != before { fleet.apply(command, in: group) }
            trace("[group] \(group) \(command)")
            if case .activate(_, _, from: let source, floor: _) = command, source != .none {
                held.copiedBytes[command.shard] = 0
                schedule(.milliseconds(1 + random.below(30)), .copyChunk(group))
            }
            if case .restore = command {
                held.copiedBytes[command.shard] = 0
                schedule(.milliseconds(1 + random.below(30)), .copyChunk(group))
            }
            if effect.verified != nil { digest(for: command, group) }
            return (nil, effect.floor)
        } catch {
            trace("[group] \(group) refused \(command): \(error.message)")
            return (error, .zero)
        }
    }

    func apply(_ command: LogCommand, in group: GroupID) -> DatabaseError? {
        var held = states[group] ?? GroupShards(group)
        let sequencer = append(to: group)
        defer { states[group] = held }
        do throws(DatabaseError) {
            _ = try held.state.apply(command, sequencer: sequencer)
            return nil
        } catch {
            return error
        }
    }

    // MARK: The copy

    /// The leader of a group goes on with every copy under way.
    func copyChunk(_ group: GroupID) {
        guard var held = states[group] else { return }
        var isUnderWay = false
        for owned in held.state.shards.elements {
            guard case .importing(let source, _, let cursor?) = owned.phase else { continue }
            isUnderWay = true
            let id = owned.shard.id
            guard !holdsCopies, held.heldUntil[id].map({ now >= $0 }) ?? true,
                fleet.hasMajority(group), leader(of: group) != nil
            else { continue }
            if case .group(let source) = source {
                guard fleet.hasMajority(source) else { continue }
                guard let from = states[source]?.state.shards[id], case .fenced = from.phase,
                    from.shard.epoch.next() == owned.shard.epoch
                else {
                    violations.append("group \(source) has nothing to copy of shard \(id)")
                    continue
                }
            }
            let next = cursor + [1]
            let isLast = next.count - owned.shard.range.start.count >= options.chunks
            let to = !isLast && owned.shard.range.contains(next) ? next : nil
            let sequencer = append(to: group)
            do throws(DatabaseError) {
                _ = try held.state.apply(
                    .advance(id, owned.shard.epoch, from: cursor, to: to), sequencer: sequencer)
                held.copiedBytes[id, default: 0] += 1_000
            } catch {
                violations.append("a chunk was refused: \(error.message)")
            }
            if to == nil, let index = fleet.groups[group]?.leaderNode {
                fleet.groups.update(group) { group in
                    for slot in group.imports.indices where group.imports[slot].shard.id == id {
                        group.imports[slot].copy = .complete(0)
                    }
                }
                states[group] = held
                beat(index)
            }
        }
        states[group] = held
        if isUnderWay { schedule(.milliseconds(5 + random.below(30)), .copyChunk(group)) }
    }

    /// Adds the bytes of the chunks, and checks that the fleet reports the copies that real nodes would.
    func addProgress(to copies: inout [CopyReport], of groups: [GroupID]) {
        var count = 0
        for group in groups {
            for owned in states[group]?.state.shards.elements ?? [] {
                guard case .importing(_, _, let cursor) = owned.phase else { continue }
                count += 1
                let shard = owned.shard
                let slot = copies.firstIndex { $0.shard == shard.id && $0.epoch == shard.epoch }
                guard let slot, copies[slot].isWhole == (cursor == nil) else {
                    violations.append("the fleet misreports the copy of shard \(shard.id)")
                    continue
                }
                let whole = cursor == nil ? traffic?.copiedBytes(of: shard.range) : nil
                copies[slot].bytes = whole ?? states[group]?.copiedBytes[shard.id] ?? 0
                copies[slot].records = 1
            }
        }
        if copies.count > count { violations.append("the fleet reports a copy that has ended") }
    }

    func load(of groups: [GroupID]) -> LoadReport? {
        if let traffic { return traffic.load(of: groups, states) }
        var report = LoadReport(groups: [], shards: [])
        for group in groups {
            guard let load = loads[group] else { continue }
            report.groups += load.groups
            report.shards += load.shards
        }
        return report.groups.isEmpty ? nil : report
    }

    private func digest(for command: ShardCommand, _ group: GroupID) {
        let shard = command.shard
        let hasLearner = fleet.groups[group]?.learners.isEmpty == false
        for (position, var digest) in fleet.digests(of: shard, command.epoch, in: group) {
            if case .inspect = command { digest.collections = CollectionReport() }
            digest.records = 100
            if case .importing(.archive, _, _) = states[group]?.state.shards[shard]?.phase {
                digest.digest = archivedDigest
            }
            if digest.replica == corruptReplica { digest.digest = 13 }
            shells[position].digestsAsked[shard] = digest.index
            schedule(
                digestTime + .milliseconds(hasLearner ? 1 : 1 + random.below(80)),
                .digested(position, incarnation: nodes[position].incarnation, digest))
        }
    }

    // MARK: Checks

    /// Holds after every event: one group at most takes writes of a key, and the map points only to
    /// groups that hold the shard or have just joined it to its neighbour.
    func checkShards() {
        var writable: [(group: GroupID, shard: Shard)] = []
        for group in states.keys.sorted() {
            for owned in states[group]?.state.shards.elements ?? [] {
                if case .fenced = owned.phase { continue }
                writable.append((group, owned.shard))
            }
        }
        for (position, one) in writable.enumerated() {
            for other in writable[..<position]
            where one.shard.table == other.shard.table
                && one.shard.range.overlaps(other.shard.range)
            {
                violations.append(
                    "shard \(one.shard.id) in group \(one.group) and shard \(other.shard.id) in group "
                        + "\(other.group) take the same keys at \(now.nanoseconds / 1_000_000)")
            }
        }
        var shown: [Shard] = []
        for named in follower.activeTables {
            named.index.forEachRange { location, range in
                shown.append(
                    Shard(
                        id: location.shard, table: named.table.id, range: range,
                        group: location.group, epoch: location.epoch, state: .active))
            }
        }
        for shard in shown where follower.owners[shard.id] == nil {
            let here = states[shard.group]?.state.shards
            guard here?[shard.id] == nil else { continue }
            let isCovered =
                here?.elements.contains {
                    $0.shard.table == shard.table && $0.shard.range.overlaps(shard.range)
                } ?? false
            if !isCovered {
                violations.append(
                    "the map shows shard \(shard.id) in group \(shard.group), which does not hold "
                        + "it, at \(now.nanoseconds / 1_000_000)")
            }
        }
    }

    /// Holds once everything runs and no operation is under way.
    var shardDifferences: [String] {
        var found: [String] = []
        let led = Set(store.durable.groups.filter(\.group.isRaftGroup).map(\.group.id))
        let stored = store.durable.shards.filter { led.contains($0.group) }
        for shard in stored {
            let owned = states[shard.group]?.state.shards[shard.id]
            guard let owned, owned.phase == .owned, owned.shard.range == shard.range,
                owned.shard.epoch == shard.epoch
            else {
                found.append("stored: \(shard); in its group: \(String(describing: owned))")
                continue
            }
        }
        for group in states.keys.sorted() {
            for owned in states[group]?.state.shards.elements ?? []
            where !stored.contains(where: { $0.id == owned.shard.id && $0.group == group }) {
                found.append("left in group \(group): \(owned)")
            }
        }
        return found
    }
}
