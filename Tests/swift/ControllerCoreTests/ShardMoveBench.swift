// Runs a `ShardMove` without a controller.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

/// Holds the cluster state that a move reads, and applies the actions that it returns. Shard 7 moves
/// from group 1 to group 2, starting at epoch 10. Metadata changes are durable at once.
struct ShardMoveBench: ShardMoveCluster {
    struct Sent: Equatable {
        var command: ShardCommand
        var group: GroupID
    }

    static let id = ShardID(7)
    static let source = GroupID(1)
    static let target = GroupID(2)

    let settings = ControllerSettings(name: "test")
    let formerCopyRetention = Nanoseconds.seconds(60)
    var leaderless: Set<GroupID> = []
    var downNodes: Set<NodeID> = []
    var report: CopyReport?
    var comparison = DigestComparison.waits("no digest received yet")
    var now = Instant.origin + .seconds(100)
    var operation: OperationSnapshot

    private(set) var move: ShardMove?
    private(set) var stored: Shard
    private(set) var former: FormerShard?
    private(set) var events: [ClusterEvent] = []
    private(set) var measurements: [OperationAction.Measurement] = []
    private(set) var note = ""
    private(set) var holds = 0
    private(set) var backOffs = 0
    /// The command that the latest event asked for.
    private(set) var sent: Sent?
    /// The nodes that the latest event asked about their disks.
    private(set) var checked: [NodeID] = []

    var record: OperationRecord { operation.record }

    init(method: MoveMethod? = nil) {
        var work = ShardWork(
            table: TableID(3), shard: Self.id, moving: Self.id, source: Self.source,
            target: Self.target, epoch: Epoch(10))
        work.method = method
        let record = OperationRecord(
            id: OperationID(5), kind: .move, step: .switching, group: Self.source, old: .nowhere,
            new: .nowhere, work: work)
        stored = Self.shard(in: Self.source, at: 10)
        operation = Self.snapshot(of: record, mayHaveSent: false, now: now)
        move = ShardMove(at: record.step)
    }

    static func shard(in group: GroupID, at epoch: Epoch.RawValue) -> Shard {
        Shard(
            id: id, table: TableID(3), range: .all, group: group, epoch: Epoch(epoch),
            state: .active)
    }

    // MARK: The move's view

    func wallClock(_ now: Instant) -> UInt64 { 1_000 }
    func serving(_ group: GroupID) -> NodeID? { leaderless.contains(group) ? nil : NodeID(1) }
    func voters(of group: GroupID) -> [NodeID] { [NodeID(1), NodeID(2), NodeID(3)] }
    func isLive(node: NodeID) -> Bool { !downNodes.contains(node) }
    func leaderApplied(of group: GroupID) -> LogIndex { LogIndex(40) }
    func isEmpty(_ group: GroupID) -> Bool { stored.group != group }
    func shard(_ id: ShardID) -> Shard? { id == stored.id ? stored : nil }
    func partitioning(of table: TableID) -> Partitioning? { .range }
    func size(of shard: ShardID) -> UInt64? { 4_096 }
    func copyReport(of shard: ShardID) -> CopyReport? { report }
    func digestPatience(for shard: Shard) -> Nanoseconds { .seconds(3) }

    func compare(_ shard: Shard, in group: GroupID, above: LogIndex) -> DigestComparison {
        comparison
    }

    // MARK: Events

    mutating func tick(after seconds: UInt64 = 0) {
        now = now + .seconds(seconds)
        let cluster = self
        perform(move?.advance(cluster.operation, in: cluster, now: cluster.now))
    }

    mutating func succeed(floor: Sequencer = .zero) {
        move?.commandSucceeded(
            CommandOutcome(id: 1, controllerTerm: Term(1), error: nil, floor: floor))
        tick()
    }

    mutating func refuse(_ code: ErrorCode) {
        let cluster = self
        perform(
            move?.commandRefused(
                DatabaseError(code, "no"), cluster.record, in: cluster, now: cluster.now))
    }

    mutating func respond(from nodes: NodeID.RawValue..., with code: ErrorCode? = nil) {
        for node in nodes {
            move?.diskChecked(on: NodeID(node), code.map { DatabaseError($0, "no") })
        }
        tick()
    }

    mutating func cancel() {
        var cancelled = operation
        cancelled.record.isCancelled = true
        perform(move?.cancel(cancelled, in: self, now: now))
    }

    mutating func copied(_ bytes: UInt64, isWhole: Bool) {
        report = CopyReport(
            shard: Self.id, epoch: stored.epoch, isWhole: isWhole, bytes: bytes, records: 0,
            isThrottled: false)
        tick()
    }

    mutating func digestsAgree() {
        let digest = ShardDigest(
            group: stored.group, replica: ReplicaID(1), shard: Self.id, epoch: stored.epoch,
            index: LogIndex(41), digest: 9, records: 2)
        comparison = .agree(replicas: 3, digest)
        tick()
    }

    /// Only the record and the shard survive.
    mutating func failOver() {
        operation = Self.snapshot(of: record, mayHaveSent: true, now: now)
        (move, report) = (ShardMove(at: record.step), nil)
        tick()
    }

    mutating func recoverQuorum() {
        move?.forgetConfirmations()
        tick()
    }

    /// Lets everything succeed until the move is at `step`, or has ended.
    mutating func run(until step: ShardMove.Step? = nil) {
        tick()
        for _ in 0..<20 {
            guard let current = move?.step, current != step else { return }
            if current == .copy {
                copied(2_048, isWhole: true)
            } else if current == .checkDisks {
                respond(from: 1, 2, 3)
            } else if sent == nil {
                digestsAgree()
            } else {
                succeed()
            }
        }
    }

    // MARK: Actions

    private mutating func perform(_ actions: [OperationAction]?) {
        (sent, checked) = (nil, [])
        for action in actions ?? [] {
            switch action {
            case .send(let command, let group, _):
                sent = Sent(command: command, group: group)
                operation.mayHaveSent = true
            case .checkHandover(_, _, _, _, let node): checked.append(node)
            case .discardCommands: note = ""
            case .backOff: backOffs += 1
            case .passVerdicts(let work): #expect(work.isHandover && stored.group == work.source)
            case .holdCopy, .holdAllReplicas: (holds, operation.isHoldDue) = (holds + 1, false)
            case .runAgain: tick()
            case .store(let change), .advance(let change): store(change)
            case .finish(var change, let step, let outcome, _):
                (change.record.step, change.record.outcome) = (step, outcome)
                store(change)
            case .log(_, let event, _, _, _): events.append(event)
            case .note(let text): note = text
            case .measure(let measurement):
                measurements.append(measurement)
                guard case .copyAdvanced(let report) = measurement else { continue }
                (operation.reportedBytes, operation.progressedAt) = (report.bytes, now)
                operation.copied.count(report, now: now)
            default: Issue.record("a shard move does not use \(action)")
            }
        }
    }

    private mutating func store(_ change: OperationChange) {
        if let shard = change.shards.first {
            (stored, report, comparison) = (shard, nil, .waits("no digest received yet"))
        }
        former = change.former ?? former
        guard change.record.step != record.step else {
            (operation.record, operation.isPaused) = (change.record, change.record.isPaused)
            return
        }
        operation = Self.snapshot(of: change.record, mayHaveSent: false, now: now)
        move = ShardMove(at: record.step)
        tick()
    }

    private static func snapshot(of record: OperationRecord, mayHaveSent: Bool, now: Instant)
        -> OperationSnapshot
    {
        OperationSnapshot(
            record: record, isPaused: record.isPaused, mayHaveSent: mayHaveSent, isHoldDue: true,
            reportedBytes: 0, progressedAt: now, copied: CopyProgress())
    }
}
