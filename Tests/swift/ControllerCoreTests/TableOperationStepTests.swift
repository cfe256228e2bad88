// The steps of restores, swaps, recoveries, backups and rebalances, each without a controller.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct TableOperationStepTests {
    private let group = TableOperationBench.group
    private let shard = ShardID(1)
    private let now = Instant.origin + .seconds(1)

    private func operation(_ kind: OperationRecord.Kind, _ step: OperationRecord.Step)
        -> OperationSnapshot
    {
        var record = OperationRecord(id: OperationID(5), kind: kind, step: step)
        if kind.restoresTable {
            record.restore = RestoreRecord(
                records: ArchivedRecords(cluster: 1, table: TableID(1), recoveryPoint: .zero),
                source: "t1", table: TableID(1), bytes: 0)
        }
        return OperationSnapshot(record)
    }

    private func digest(floor: Sequencer = .zero) -> DigestComparison {
        var digest = ShardDigest(
            group: group, replica: ReplicaID(1), shard: shard, epoch: Epoch(1),
            index: LogIndex(41), digest: 9, records: 2)
        digest.floor = floor
        return .agree(replicas: 3, digest)
    }

    @Test func aRestoreFinishesAShardOnlyOnceItsDigestsAgree() throws {
        var cluster = TableOperationBench(tables: [.restoring])
        let operation = operation(.restoreTable, .copying)
        var restore = try #require(TableRestore(at: .copying))
        func advance(confirming: Bool = false) -> [OperationAction] {
            if confirming {
                _ = restore.commandEnded(
                    .success, about: .shard(shard), operation, in: cluster, now: now)
            }
            return restore.advance(operation, in: cluster, now: now)
        }
        #expect(advance().requestedCommands.count == 1)
        #expect(advance(confirming: true).requestedCommands.isEmpty)
        _ = cluster.shards.observe(
            CopyReport(
                shard: shard, epoch: Epoch(1), isWhole: true, bytes: 64, records: 2,
                isThrottled: false))
        _ = advance()
        #expect(advance().requestedCommands == [.shard(group, .inspect(shard, Epoch(1)))])
        _ = advance(confirming: true)
        #expect(advance().requestedCommands.isEmpty)
        cluster.comparison = digest()
        _ = advance()
        #expect(advance().requestedCommands == [.shard(group, .finish(shard, Epoch(1)))])
        let change = try #require(advance(confirming: true).metadataChange)
        #expect(change.record.step == .naming && change.record.outcome == "2 records were restored")
        #expect(change.hidden.map(\.epoch) == [Epoch(2)])
    }

    @Test(arguments: [false, true]) func aRefusedShardAbortsARestore(isStoring: Bool) throws {
        let cluster = TableOperationBench(tables: [.restoring])
        var operation = operation(.restoreTable, .copying)
        var restore = try #require(TableRestore(at: .copying))
        _ = restore.advance(operation, in: cluster, now: now)
        operation.isStoring = isStoring
        let refusal = CommandOutcome(
            id: 1, controllerTerm: Term(1), error: DatabaseError(.tooLarge, "no"))
        let actions = restore.commandEnded(
            refusal, about: .shard(shard), operation, in: cluster, now: now)
        #expect(actions.metadataChange?.record.step == (isStoring ? nil : .declining))
    }

    @Test func aDrillRestoresTheTimeOfItsDigests() throws {
        var cluster = TableOperationBench(tables: [.active])
        let operation = operation(.drill, .reading)
        var drill = try #require(TableRestore(at: .reading))
        let first = drill.advance(operation, in: cluster, now: now)
        #expect(first.requestedCommands == [.shard(group, .verify(shard, Epoch(1)))])
        _ = drill.commandEnded(.success, about: .shard(shard), operation, in: cluster, now: now)
        let floor = Sequencer(time: 9, counter: 0, node: NodeID(1))
        cluster.comparison = digest(floor: floor)
        _ = drill.advance(operation, in: cluster, now: now)
        let record = drill.advance(operation, in: cluster, now: now).metadataChange?.record
        #expect(record?.step == .copying && record?.restore?.table == TableID(10))
        #expect(
            record?.restore?.restorePoints == [
                ShardRestorePoint(floor: floor, digest: 9, records: 2)
            ])
    }

    @Test(arguments: [false, true]) func aSwapNeedsBothEpochsInTime(confirmsBoth: Bool) throws {
        let cluster = TableOperationBench(tables: [.active, .active])
        let tables = Array(cluster.tables.elements)
        let record = SwapRecord(first: tables[0], second: tables[1], epoch: Epoch(2))
        let operation = operation(.swapTables, .switching)
        var swap = TableSwap(record, at: .switching)
        let first = swap.advance(operation, in: cluster, now: now)
        #expect(first.requestedCommands.count == 2 && first.metadataChange == nil)
        for table in tables.prefix(confirmsBoth ? 2 : 1) {
            _ = swap.commandEnded(
                .success, about: .epoch(table.id, in: group), operation, in: cluster, now: now)
        }
        let last = swap.advance(operation, in: cluster, now: now + TableSwap.timeout)
        let change = try #require(last.metadataChange)
        #expect(change.record.step == (confirmsBoth ? .naming : .declining))
        #expect(change.swappedTables.map(\.name) == (confirmsBoth ? ["t2", "t1"] : ["t1", "t2"]))
        #expect(TableSwap(record, at: .naming).obstacleToCancel(operation, in: cluster) != nil)
    }

    @Test func aRecoveryRetiresWhatTheNewLeaderLacksAndStartsAReconciliation() throws {
        var cluster = TableOperationBench()
        var operation = operation(.revive, .moving)
        operation.record.group = group
        let waiting = QuorumRecovery().advance(operation, in: cluster, now: now)
        guard case .note("n1 may come back") = waiting.first else {
            Issue.record("nodes without a report are not known to be lost: \(waiting)")
            return
        }
        cluster.groups.update(group) {
            $0.reports[0] = ReplicaReport(
                group: group, replica: ReplicaID(1), role: .leader, state: .active, term: Term(9),
                lastTerm: Term(9), lastIndex: LogIndex(7), commit: LogIndex(7),
                applied: LogIndex(7), leader: ReplicaID(1), isServing: true,
                members: [
                    MemberReport(
                        replica: ReplicaID(1), role: .voter, match: LogIndex(7), snapshotBytes: nil)
                ])
        }
        let actions = QuorumRecovery().advance(operation, in: cluster, now: now)
        let change = try #require(actions.metadataChange)
        #expect(change.record.step == .done && change.record.outcome.contains("operation 6 "))
        #expect(change.retired.map(\.node) == [NodeID(2), NodeID(3)])
    }

    @Test(arguments: [false, true]) func aReconciliationEndsOnceTheGroupsMatch(isHeld: Bool) throws
    {
        let cluster = TableOperationBench(tables: [.active])
        let operation = operation(.reconcile, .moving)
        var reconciliation = Reconciliation()
        let first = reconciliation.advance(operation, in: cluster, now: now)
        #expect(first.requestedCommands == [.listShards(group)])
        let inventory = ShardInventory(
            shard: try #require(cluster.shards[shard]), partitioning: .range, ownership: .owned)
        var outcome = CommandOutcome.success
        outcome.shards = isHeld ? [inventory] : []
        _ = reconciliation.commandEnded(
            outcome, about: .group(group), operation, in: cluster, now: now)
        let record = reconciliation.advance(operation, in: cluster, now: now).metadataChange?.record
        #expect((record?.step == .done) == isHeld)
        #expect(reconciliation.sound == (isHeld ? [shard] : []))
    }

    @Test func aDataBackupWaitsForAReportAfterItsMarker() {
        var cluster = TableOperationBench()
        cluster.backedUpIndex = LogIndex(3)
        cluster.backedUpLogs = [
            BackedUpLog(
                id: group, group: group, writer: NodeID(1), reported: ((nil, LogIndex(3)), now))
        ]
        let operation = operation(.backupData, .writing)
        var backup = BackupOperation(.backupData)
        let first = backup.advance(operation, in: cluster, now: now)
        #expect(first.requestedCommands == [.mark(group)])
        _ = backup.commandEnded(.success, about: .group(group), operation, in: cluster, now: now)
        _ = backup.advance(operation, in: cluster, now: now)
        cluster.backedUpLogs[0].reported = ((nil, LogIndex(4)), now + .seconds(1))
        _ = backup.advance(operation, in: cluster, now: now)
        #expect(backup.step == .flushLogs)
        cluster.backedUpIndex = LogIndex(4)
        _ = backup.advance(operation, in: cluster, now: now)
        #expect(backup.step == .awaitJob)
    }

    @Test func aRebalanceMovesNoLeaderTwice() {
        var cluster = TableOperationBench()
        cluster.rebalanceStep = .leader(group, from: .nowhere, to: .nowhere, reason: "")
        let operation = operation(.rebalance, .moving)
        func end(after seconds: UInt64) -> OperationRecord? {
            Rebalance().advance(operation, in: cluster, now: now + .seconds(seconds))
                .metadataChange?.record
        }
        #expect(end(after: 60) == nil)
        let part = OperationRecord(
            id: OperationID(6), kind: .transfer, step: .done, parent: OperationID(5), group: group)
        cluster.operations = Operations([part], next: 7, now: .origin)
        #expect(end(after: 0) == nil)
        #expect(end(after: 60)?.outcome.hasPrefix("1 step, no further improvement") == true)
    }

    @Test(arguments: [false, true]) func aPausedRestoreWithNothingToHoldWaits(isDue: Bool) {
        var progress = RestoreProgress([])
        let actions = progress.hold(isDue: isDue, in: TableOperationBench(), now: now)
        #expect(actions.contains { if case .scheduleHold = $0 { true } else { false } } == isDue)
    }

    @Test func aCommandWithAnOutcomeIsForgotten() {
        var pending = PendingCommands()
        for command in UInt64(1)...3 { _ = pending.add(command, about: .group(group)) }
        pending.remove(2, about: .group(group))
        #expect(pending.removeAll() == [1, 3])
    }

    @Test func onlyTheLatestAttemptsOfACommandCount() {
        var pending = PendingCommands()
        let expired = (UInt64(1)...10).compactMap { pending.add($0, about: .shard(shard)) }
        let batch = (UInt64(11)...30).compactMap { pending.add($0, about: .group(group)) }
        #expect(expired == [1, 2] && batch.isEmpty)
        #expect(pending.remove(about: .shard(shard)) == Array(3...10))
        #expect(pending.removeAll() == Array(11...30))
    }
}
