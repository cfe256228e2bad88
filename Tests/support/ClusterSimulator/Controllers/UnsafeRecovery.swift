// Unsafe quorum recovery: a group loses two nodes for good, and its third node was down while
// operators split, moved and merged shards.

import AdminAPI
import ControllerCore
import KVBase
import NodeCore
import ShardCore
import SimulatedHosts
import StorageAPI
import ValueCore

@testable import NodeRuntime

/// Clients must have stopped. Every complete copy of a key is then current, so the key must be served
/// afterwards if any group still had one. Other keys may be lost, if the operator is told.
public final class UnsafeRecovery {
    private typealias Records = [TableID: [Bytes: Sequencer]]

    private static let timeout = Nanoseconds.seconds(180)

    private let cluster: SimulatedCluster
    private let operators: Operators
    /// The groups to which `listShards` commands went, by controller term and command id.
    private var inquiries: [Term: [UInt64: GroupID]] = [:]
    /// What each group held when a reconciliation first asked.
    private var survivingShards: [GroupID: [ShardInventory]] = [:]
    /// Limited, because a new controller refuses recoveries until it knows which nodes are down.
    private var controllerCrashesLeft = 5
    private var hasAddedNode = false
    private var nextReplacementAt = Instant.origin

    public init(_ cluster: SimulatedCluster, _ operators: Operators) {
        self.cluster = cluster
        self.operators = operators
    }

    public func run(_ random: inout SeededRandom) throws {
        try cluster.run(for: .seconds(10))
        try cluster.waitUntilResolved(timeout: Self.timeout) { mismatchWithMap() }
        let before = try servedRecords()
        cluster.metadataInvariants.stepObserver = recordHoldings
        defer { cluster.metadataInvariants.stepObserver = nil }
        try loseMajority(&random)
        try cluster.run(for: .seconds(10))
        try cluster.waitUntilResolved(timeout: Self.timeout) {
            operators.resumeAll()
            crashControllerAtTimes(&random)
            replaceVoterThatBlocksResync()
            return recoverNextGroup(&random) ?? mismatchWithMap()
        }
        compare(before, try servedRecords())
        if let failure = cluster.recorder.failure { throw failure }
    }

    private var groups: [GroupStatus] {
        cluster.core?.groups.elements.filter { $0.record.isRaftGroup && $0.record.state == .active }
            ?? []
    }

    private func isRunning(_ kind: OperationRecord.Kind) -> Bool {
        cluster.operations.contains { $0.kind == kind && !$0.isFinished }
    }

    // MARK: Loss and recovery

    private func loseMajority(_ random: inout SeededRandom) throws {
        let hosts =
            random.any(of: groups)?.record.placements.compactMap { cluster.node($0.node) } ?? []
        guard let survivor = random.any(of: hosts) else {
            preconditionFailure("the cluster has no group")
        }
        if random.chance(1, in: 2) {
            operators.send(API.SetSetting(name: "release.after", value: "1s"))
        }
        // The survivor leaves and returns in the middle of any step.
        let kinds: [Disturbance] = [.split, .move, .move, .merge, .cancel]
        try operators.keepWorking(
            kinds, for: .milliseconds(random.below(1_000)), pauseMillisMax: 40, &random)
        cluster.recorder.record("\(survivor.process.name) crashes")
        survivor.crash()
        try operators.keepWorking(
            kinds, for: .milliseconds(random.below(5_000)),
            pauseMillisMax: random.chance(1, in: 2) ? 40 : 400, &random)
        for node in hosts where node !== survivor {
            cluster.recorder.record("\(node.process.name) is lost")
            node.crash()
        }
        cluster.replicaInvariants.isPastLost = true
        survivor.start()
    }

    private func crashControllerAtTimes(_ random: inout SeededRandom) {
        guard controllerCrashesLeft > 0, let active = cluster.activeController,
            isRunning(.reconcile),
            cluster.controllers.allSatisfy(\.process.isRunning), random.chance(1, in: 20)
        else { return }
        cluster.recorder.count("recovery.controllerCrash")
        controllerCrashesLeft -= 1
        active.crash()
        cluster.world.schedule(after: .seconds(5)) { active.start() }
    }

    /// A suspect follower is resynchronized only while its group has a majority without it, and a move waits for that,
    /// as does the deletion of a former copy. So the operator replaces the group's lost voter, on a new node.
    private func replaceVoterThatBlocksResync() {
        guard cluster.world.now >= nextReplacementAt, operators.isIdle else { return }
        nextReplacementAt = cluster.world.now + .seconds(30)
        guard let core = cluster.core else { return }
        let targets = cluster.operations.filter { $0.step == .verifying }.compactMap(\.work?.target)
        let successors = core.records.pendingDeletions.former.elements.flatMap { former in
            core.shards.elements.filter {
                $0.table == former.record.table && $0.range.overlaps(former.record.range)
            }.map(\.group)
        }
        for id in targets + successors {
            guard let group = core.groups[id] else { continue }
            let hosts = group.record.placements.compactMap { cluster.node($0.node) }
            guard let lost = hosts.first(where: { !$0.process.isRunning }),
                hosts.contains(where: {
                    $0.process.isRunning && $0.server?.replicas[id]?.store.isSuspect == true
                })
            else { continue }
            if !hasAddedNode { cluster.addNode().start() }
            hasAddedNode = true
            return operators.send(API.Replace(node: lost.name, group: id.rawValue))
        }
    }

    /// One group at a time, but a recovered leader may wait for the other group of a handover. Nil once all have a
    /// leader.
    private func recoverNextGroup(_ random: inout SeededRandom) -> String? {
        guard let group = random.any(of: groups.filter { !$0.hasLeader })?.record.id else {
            return nil
        }
        let isElecting = cluster.operations.contains {
            $0.kind == .revive && !$0.isFinished
                && cluster.core?.groups[$0.group]?.hasLeader != true
        }
        if random.chance(1, in: 5), operators.isIdle, !isElecting {
            operators.send(API.RecoverGroup(group: group.rawValue))
        }
        return "group \(group) is not recovered"
    }

    // MARK: Checks

    private func recordHoldings(_ event: ControllerEvent, _ effects: [ControllerEffect]) {
        for case .send(_, let batch) in effects {
            for command in batch.commands {
                guard case .listShards(let group) = command.action else { continue }
                inquiries[batch.controllerTerm, default: [:]][command.id] = group
            }
        }
        guard case .outcomes(_, let outcomes) = event else { return }
        for outcome in outcomes {
            guard let group = inquiries[outcome.controllerTerm]?[outcome.id] else { continue }
            survivingShards[group] = survivingShards[group] ?? outcome.shards
        }
    }

    private func leaderStore(of group: GroupID) -> ReplicaStore? {
        cluster.leader(of: group)?.server?.replicas[group]?.store
    }

    /// Nil once no operation on shards is left, and each group holds exactly its shards of the map.
    private func mismatchWithMap() -> String? {
        guard let core = cluster.core else { return "no controller is active" }
        for status in core.storedOperations
        where !status.record.isFinished && status.record.step != .proposed {
            let record = status.record
            // Quorum tables have no unsafe recovery, so their moves may wait for the lost nodes.
            let movesShard = record.work.map { core.tables[$0.table]?.quorum == nil } ?? false
            guard movesShard || record.kind == .reconcile || record.kind == .revive else {
                continue
            }
            return "operation \(record.id) (\(record.kind)) is \(record.step): \(status.note)"
        }
        for group in groups.map(\.record.id) {
            guard let held = leaderStore(of: group)?.state.inventories else {
                return "group \(group) has no leader"
            }
            let mapped = core.shards.elements.filter { $0.group == group }
            let isEqual = held.elementsEqual(mapped) { held, shard in
                held.ownership == .owned && held.shard.id == shard.id
                    && held.shard.epoch == shard.epoch && held.shard.range == shard.range
            }
            guard !isEqual else { continue }
            let kept = core.records.pendingDeletions.former.elements.map {
                "; the former copy of operation \($0.record.operation): \($0.note)"
            }
            return "group \(group) holds \(held), but the map has \(mapped)" + kept.joined()
        }
        return nil
    }

    /// By routed key, without records that expire. The groups must match the map.
    private func servedRecords() throws -> Records {
        var records: Records = [:]
        for store in groups.compactMap({ leaderStore(of: $0.record.id) }) {
            for shard in store.state.inventories.map(\.shard) {
                var table = records[shard.table] ?? [:]
                try store.engine.scan(StorageLayout.range(store.id, shard.table, shard.range)) {
                    key, value in
                    // Records with a TTL and pages may be swept meanwhile.
                    if let record = StoredRecord(value), !record.isUnlisted,
                        record.value.deadline == .never
                    {
                        table[Bytes(key.dropFirst(StorageLayout.keyPrefixByteCount))] =
                            record.sequencer
                    }
                    return true
                }
                records[shard.table] = table
            }
        }
        return records
    }

    private func compare(_ before: Records, _ after: Records) {
        let recorder = cluster.recorder
        // The outcome's text is the only place that names the incomplete tables.
        let reports = cluster.metadataInvariants.operationSteps.filter {
            $0.kind == .reconcile && $0.isFinished
        }
        let losses: [Substring] = reports.flatMap { $0.outcome.split { $0 == ";" } }
        let reported: [Substring] = losses.filter { $0.hasPrefix(" table ") }.map { loss in
            loss.dropFirst(" table ".count).prefix { $0 != " " }
        }
        recorder.count(reported.isEmpty ? "recovery.complete" : "recovery.reportedLoss")
        let complete = survivingShards.values.joined().filter { $0.sourceGroup == nil }.map(\.shard)
        let tables = cluster.core?.tables.elements ?? []
        let names = tables.map { Bytes($0.name.utf8) }
        for table in tables {
            let (old, new) = (before[table.id] ?? [:], after[table.id] ?? [:])
            recorder.count("recovery.comparedRecords", old.count)
            let changed = Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }
            for key in changed.sorted(by: { $0.lexicographicallyPrecedes($1) }) {
                let hasSurvived = complete.contains {
                    $0.table == table.id && $0.range.contains(key)
                }
                // The reconciliation writes the lost claim of a table's name again.
                let isClaim = table.name == Table.keyspace && names.contains(key)
                if new[key] == nil || isClaim, !hasSurvived, reported.contains(table.name[...]) {
                    continue
                }
                recorder.fail(
                    .ownership,
                    "key \(KeyText.text(key)) of table \(table.name) had version \(old[key] ?? .zero), and has "
                        + "\(new[key] ?? .zero) after an unsafe recovery")
            }
        }
    }
}
