import KVBase
import ShardCore

/// The active controller's in-memory state for an operation.
public struct OperationStatus: Sendable {
    public fileprivate(set) var record: OperationRecord
    /// Whether a newer record is being stored. The operation pauses until that is durable.
    fileprivate(set) var isStoring = true
    /// Whether any record of the operation has been stored.
    fileprivate(set) var isStored = false
    /// The step in the record that is being stored. It is meaningful only while `isStoring` is set.
    fileprivate var storing = OperationRecord.Step.forming
    fileprivate var storingNew: Placement?
    /// The id of the latest command, or 0.
    var command: UInt64 = 0
    /// Whether a command of this step may have been sent, by this controller or an earlier one.
    var mayHaveSent = true
    var sendAgainAt: Instant = .origin
    /// Whether the step's command has succeeded.
    var isConfirmed = false
    /// Why the newest command was refused, or what the operation is waiting for.
    public internal(set) var note = ""
    /// The furthest progress in the stored step; `reachedAt` is when the stall timer was last reset. For a copy, the
    /// progress is in bytes, as counted by the current leader.
    public internal(set) var reached: UInt64 = 0
    public internal(set) var reachedAt: Instant
    /// The progress of the step's copy, if it makes one.
    public fileprivate(set) var copied = CopyProgress()
    /// The size and speed of the latest copy. It is kept beyond the step, because the durations of
    /// later steps are estimated from it.
    fileprivate(set) var lastCopy: (bytes: UInt64, pace: CopySpeed?)?
    /// The requests that are answered once the record is stored.
    var requests: [RequestID] = []
    /// The requests to cancel the operation, which wait until none of its records is being stored.
    var cancellations: [RequestID] = []
    var pauses: [(request: RequestID, isPaused: Bool)] = []
    /// The IDs of the sent shard commands whose success still counts, the newest last. They are repetitions of one
    /// command.
    var shardCommands: [UInt64] = []
    /// When a paused operation next tells nodes to keep its copy paused. They honour that only for a short time.
    var holdAgainAt: Instant = .origin
    /// The state machine that runs the stored step. It is nil until that step first runs.
    var machine: (any OperationMachine)?
    fileprivate var pendingCommands = PendingCommands()

    /// The stored step, or the one that is being stored.
    var latestStep: OperationRecord.Step { isStoring ? storing : record.step }

    /// Whether an operation on shards is past the step `forming` and has not ended. A record being stored counts.
    var hasBegun: Bool {
        switch latestStep {
        case .proposed, .forming, .done, .cancelled, .failed: false
        default: true
        }
    }

    /// Where the operation places its new replica, or nil if it was cancelled or has failed. A record that is still
    /// being stored already counts, because several child operations may end or choose nodes in the same controller
    /// step.
    var destination: Placement? {
        latestStep == .cancelled || latestStep == .failed ? nil : storingNew ?? record.new
    }

    var isProposed: Bool { record.step == .proposed }

    /// Whether the operation is a drain or replacement of this node, which takes all replicas off it.
    func empties(_ node: NodeID) -> Bool {
        (record.kind == .drain || record.kind == .replaceNode) && record.old.node == node
    }
}

/// The open operations and the most recent finished ones, with look-ups by group, shard, table and node.
struct Operations: RecordOwner, Sendable {
    /// The number of finished operations that are kept for operators.
    private static let finishedMax = 200
    /// How long finished restores from another cluster's backup are kept, in milliseconds. Restoring a whole cluster
    /// takes one operation per table, which kvctl needs in order to await or resume the restore.
    private static let siteRestoreMemory: UInt64 = 7 * 86_400_000

    /// All operations, including those that have not been stored yet.
    private(set) var records = SortedRecords<OperationID, OperationStatus>()
    /// The IDs of the unfinished operations, in ascending order. Every heartbeat looks up its groups and shards here,
    /// which avoids scanning the finished operations.
    private var openIDs: [OperationID] = []
    /// The ID of the next operation.
    private(set) var next: UInt32
    /// The operations to advance before the controller finishes handling the current event.
    private var woken: [OperationID] = []
    private(set) var rates = CopyRates()

    init(_ operations: [OperationRecord], next: UInt32, now: Instant) {
        self.next = next
        for record in operations {
            var status = OperationStatus(record: record, reachedAt: now)
            status.isStoring = false
            status.isStored = true
            records.set(status, for: record.id)
            index(record)
        }
    }

    private mutating func index(_ record: OperationRecord) {
        openIDs.removeAll { $0 == record.id }
        guard !record.isFinished else { return }
        openIDs.insert(record.id, at: openIDs.firstIndex { $0 > record.id } ?? openIDs.count)
    }

    // MARK: Lookups. Except in `open`, proposals do not count.

    var open: [OperationStatus] { openIDs.compactMap { records[$0] } }

    /// The unfinished operations on shards, excluding proposals.
    var onShards: [OperationStatus] { open.filter { $0.record.work != nil && !$0.isProposed } }

    /// Returns the running operation that changes the group's members or leader, if any. Operations on the group's
    /// shards do not count, and may run at the same time.
    func working(on group: GroupID) -> OperationStatus? {
        latest { $0.group == group && $0.work == nil }
    }

    func working(on shard: ShardID) -> OperationStatus? { latest { $0.work?.names(shard) == true } }

    func working(on table: TableID) -> OperationStatus? {
        swapping(table) ?? altering(table)
            ?? latest { $0.work?.table == table || $0.restore?.table == table }
    }

    func swapping(_ table: TableID) -> OperationStatus? {
        latest { $0.swap?.includes(table) == true }
    }

    /// Returns the operation that changes the table's engine or replica count, if any.
    func altering(_ table: TableID) -> OperationStatus? {
        latest { $0.alteration?.tables.contains(table) == true }
    }

    /// Returns the operation that keeps the shard from being split, moved or merged, if any. An alteration of its table
    /// does not, if it is the `parent` that asks.
    func blocking(_ shard: Shard, parent: OperationID = .none) -> OperationStatus? {
        working(on: shard.id) ?? swapping(shard.table)
            ?? altering(shard.table).flatMap { $0.record.id == parent ? nil : $0 }
    }

    /// The tables that are being swapped, whose new epochs routers must not learn yet.
    var fencedTables: [TableID] {
        open.filter { $0.record.step == .switching }.flatMap { $0.record.swap?.ids ?? [] }
    }

    /// The latest running unsafe quorum recovery, or reconciliation after one, or nil if there is none.
    var quorumRecovery: OperationStatus? { latest { $0.kind == .revive || $0.kind == .reconcile } }

    private func latest(where matches: (OperationRecord) -> Bool) -> OperationStatus? {
        for id in openIDs.reversed() {
            if let status = records[id], !status.isProposed, matches(status.record) {
                return status
            }
        }
        return nil
    }

    /// Whether an operation is changing the group's members or any of its shards.
    func isBusy(_ group: GroupID) -> Bool {
        working(on: group) != nil
            || onShards.contains {
                $0.record.work?.source == group || $0.record.work?.target == group
            }
    }

    /// Returns the unfinished drain or replacement of the whole node, if any.
    func emptying(_ node: NodeID) -> OperationStatus? {
        open.first { $0.empties(node) }
    }

    // MARK: Parts of other operations

    /// Whether the operation or any of its ancestors is paused.
    func isHeldBack(_ record: OperationRecord) -> Bool { pausedOperation(holding: record) != nil }

    /// Returns the operation's ID if it is paused, or else the ID of its nearest paused ancestor, or nil if none is
    /// paused.
    func pausedOperation(holding record: OperationRecord) -> OperationID? {
        if record.isPaused { return record.id }
        guard record.parent != .none, let parent = records[record.parent] else { return nil }
        return pausedOperation(holding: parent.record)
    }

    /// Whether the operation's parent was cancelled, but the operation itself has not been yet. The parts that a parent
    /// starts in the step `declining` are its rollback, and continue.
    func losesParent(_ record: OperationRecord) -> Bool {
        guard !record.isCancelled, let parent = records[record.parent]?.record else { return false }
        return parent.isCancelled && parent.step != .declining
    }

    // MARK: Requests of operators

    func find(_ id: OperationID) throws(DatabaseError) -> OperationStatus {
        guard let status = records[id] else {
            throw DatabaseError(.refused, "there is no operation \(id); see: kvctl ops list")
        }
        return status
    }

    private func find(open id: OperationID) throws(DatabaseError) -> OperationStatus {
        let status = try find(id)
        guard !status.record.isFinished else {
            throw DatabaseError(.refused, "operation \(id) has ended: \(status.record.step)")
        }
        return status
    }

    /// Queues a cancellation. The runner takes it up once no record of the operation is being stored.
    mutating func requestCancellation(of id: OperationID, by request: RequestID)
        throws(DatabaseError)
    {
        guard try find(open: id).cancellations.count < 16 else {
            throw DatabaseError(
                .overloaded, "too many cancellations of operation \(id) are pending")
        }
        update(id) { $0.cancellations.append(request) }
        wake(id)
    }

    /// Queues a request to pause or resume. The runner takes it up once no record of the operation is being stored.
    mutating func requestPause(_ isPaused: Bool, of id: OperationID, by request: RequestID)
        throws(DatabaseError)
    {
        let record = try find(open: id).record
        if isPaused {
            guard record.step != .proposed else {
                throw DatabaseError(
                    .refused,
                    "operation \(id) is only proposed: start it with kvctl ops apply \(id), or "
                        + "withdraw it with kvctl ops cancel \(id)")
            }
            guard record.kind.canPause else {
                throw DatabaseError(
                    .refused,
                    "operation \(id) cannot be paused; stop it with: kvctl ops cancel \(id)")
            }
            guard !record.isCancelled else {
                throw DatabaseError(.refused, "operation \(id) is being cancelled")
            }
        }
        update(id) { $0.pauses.append((request, isPaused)) }
        wake(id)
    }

    // MARK: Steps

    mutating func takeID() -> OperationID { IDAllocators.take(&next) }

    /// Adds a new operation whose record is being stored.
    mutating func begin(_ record: OperationRecord, for request: RequestID?, now: Instant) {
        var status = OperationStatus(record: record, reachedAt: now)
        status.mayHaveSent = false
        status.copied = CopyProgress(record.kind, began: now)
        if let request { status.requests = [request] }
        records.set(status, for: record.id)
        index(record)
    }

    /// Records that a newer record of the operation is being stored. If the record changes the step, returns the IDs of
    /// the old step's commands, whose outcomes no longer count.
    mutating func store(_ record: OperationRecord) -> [UInt64] {
        var ended: [UInt64] = []
        update(record.id) { status in
            status.isStoring = true
            status.storing = record.step
            status.storingNew = record.new
            // The outcome of a command of the same step still counts.
            if status.record.step != record.step {
                ended = [status.command] + status.shardCommands + status.pendingCommands.removeAll()
            }
        }
        return ended
    }

    /// Forgets the oldest finished operations to make space for one more, and returns their IDs. Recent restores from a
    /// cluster other than `cluster` are kept longer. `wallClock` is in milliseconds since 1970.
    mutating func removeOldest(cluster: UInt64, wallClock: UInt64) -> [OperationID] {
        var (finished, siteRestores) = ([OperationID](), [OperationID]())
        for status in elements where status.record.isFinished {
            if let source = status.record.restore?.records.cluster, source != cluster,
                wallClock < status.record.endedAt + Self.siteRestoreMemory
            {
                siteRestores.append(status.record.id)
            } else {
                finished.append(status.record.id)
            }
        }
        // An operation counts as no older than its newest part. Otherwise one with many parts would be forgotten as
        // soon as it ends, before a client that polls it has seen the outcome.
        var newest: [OperationID: OperationID] = [:]
        for record in elements.reversed().map(\.record) where record.parent != .none {
            newest[record.parent] = max(
                newest[record.parent] ?? .none, newest[record.id] ?? record.id)
        }
        finished.sort { (newest[$0] ?? $0, $1) < (newest[$1] ?? $1, $0) }
        let expired =
            finished.dropLast(Self.finishedMax - 1) + siteRestores.dropLast(Table.countMax)
        // They are deleted in one transaction.
        let surplus = Array(expired.prefix(Self.finishedMax))
        for id in surplus { records.remove(id) }
        return surplus
    }

    /// Applies an operation's record that is now durable, and resets the in-memory progress if the step or the new
    /// replica has changed. Returns the requests that waited for the record.
    mutating func stored(_ record: OperationRecord, now: Instant) -> [RequestID] {
        var requests: [RequestID] = []
        update(record.id) { status in
            let isNewStep =
                status.record.step != record.step || status.record.new != record.new
            status.record = record
            status.isStoring = false
            status.isStored = true
            requests = status.requests
            status.requests = []
            guard isNewStep else { return }
            status.command = 0
            status.mayHaveSent = false
            status.sendAgainAt = .origin
            status.isConfirmed = false
            status.note = ""
            status.reached = 0
            status.reachedAt = now
            status.copied = CopyProgress(record.kind, began: now)
            status.shardCommands = []
            status.holdAgainAt = .origin
            status.machine = status.machine?.successor(at: record.step)
        }
        index(record)
        return requests
    }

    // MARK: Driving

    mutating func update(_ id: OperationID, _ body: (inout OperationStatus) -> Void) {
        records.update(id, body)
    }

    /// Changes the operation's machine, if it is running and of this type.
    mutating func update<Machine: OperationMachine>(
        _ id: OperationID, as type: Machine.Type, _ body: (inout Machine) -> Void
    ) {
        update(id) { status in
            guard var machine = status.machine as? Machine else { return }
            body(&machine)
            status.machine = machine
        }
    }

    mutating func didEnd(
        _ command: UInt64, about subject: PendingCommands.Subject, of id: OperationID
    ) {
        update(id) { $0.pendingCommands.remove(command, about: subject) }
    }

    /// Records that the operation sent a command about `subject`. Returns the ID of an earlier attempt whose outcome no
    /// longer counts, if any.
    mutating func didSend(
        _ command: UInt64, about subject: PendingCommands.Subject, of id: OperationID
    ) -> UInt64? {
        var expired: UInt64?
        update(id) { expired = $0.pendingCommands.add(command, about: subject) }
        return expired
    }

    mutating func removeCommands(about subject: PendingCommands.Subject, of id: OperationID)
        -> [UInt64]
    {
        var ended: [UInt64] = []
        update(id) { ended = $0.pendingCommands.remove(about: subject) }
        return ended
    }

    /// Discards the operation's state machine, so that its stored step starts over as after a failover. Returns the IDs
    /// of the commands whose outcomes no longer count.
    mutating func restartStep(of id: OperationID) -> [UInt64] {
        var ended: [UInt64] = []
        update(id) { ($0.machine, ended) = (nil, $0.pendingCommands.removeAll()) }
        return ended
    }

    /// Keeps a finished repair from making the node that it emptied a spare; see `SpareReturn`.
    mutating func forgetSpare(of id: OperationID) { update(id) { $0.record.wasSpare = false } }

    mutating func setNote(_ text: String, of id: OperationID) { update(id) { $0.note = text } }

    /// Restarts the stall timer, so that earlier delays do not count against the operation.
    mutating func resetStallTimer(_ id: OperationID, now: Instant) {
        update(id) { status in
            status.reachedAt = now
            status.copied.interrupt()
        }
    }

    mutating func didVerify(_ bytes: UInt64, of id: OperationID, in time: Nanoseconds) {
        rates.didVerify(bytes, copiedAt: records[id]?.lastCopy?.pace, in: time)
    }

    mutating func forgetRates() { rates = CopyRates() }

    /// Updates the operation's `CopyProgress` with `body`, and records the resulting speed for later time estimates.
    mutating func copy(_ id: OperationID, now: Instant, _ body: (inout CopyProgress) -> Void) {
        records.update(id) { status in
            status.copied.restoringShards = status.restoreProgress?.copyingCount ?? 0
            body(&status.copied)
            let speed = status.copied.speed(now: now) ?? status.lastCopy?.pace
            status.lastCopy = (status.copied.bytes, speed)
            // A single progress report says too little about the speed of other copies.
            guard status.copied.bytesPerSecond(now: now) != nil else { return }
            switch (status.record.restore, status.record.work) {
            case (.some, _): rates.restore = speed
            case (nil, .some): rates.move = speed
            case (nil, nil): rates.snapshot = speed
            }
        }
    }

    /// Schedules the operation to be advanced before the controller finishes handling the current event.
    mutating func wake(_ id: OperationID) { woken.append(id) }

    mutating func takeWoken() -> [OperationID] {
        defer { woken.removeAll() }
        return woken
    }
}
