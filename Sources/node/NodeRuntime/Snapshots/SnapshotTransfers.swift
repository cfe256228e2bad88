import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// Delivers notices about the snapshot that the replica `member` is receiving. The recipient may be this node itself.
protocol SnapshotNoticeSender: AnyObject {
    func send(_ notice: SnapshotNotice, about member: ReplicaID, to node: NodeID?)
    func sendToMembers(_ notice: SnapshotNotice, about member: ReplicaID)
}

/// Dispatches snapshot messages and timer ticks to a replica's three roles in a snapshot: leader, source and
/// target. Its timer runs only while one of them has work.
final class SnapshotTransfers: TransferEndpoint, SnapshotNoticeSender {
    let space: SnapshotSpace
    private unowned let replica: any SnapshotSending & SnapshotReceiving
    private let context: NodeContext
    private let transfers: Transfers
    private let sizes: SizeScanner
    private lazy var leader = SnapshotLeader(replica, context, sizes: sizes, notices: self)
    private lazy var target = SnapshotTarget(
        replica, context, transfers: transfers, notices: self, space: space)
    private let source: SnapshotSource
    private let resync: ResyncProposer
    private var timer: LoopTimer?
    private var requestDue = Instant.origin

    /// `otherClaims` returns the bytes that each other replica on the disk has reserved for an incoming snapshot.
    init(
        _ replica: any SnapshotSending & SnapshotReceiving, _ context: NodeContext,
        transfers: Transfers, sizes: SizeScanner, otherClaims: @escaping () -> [UInt64]
    ) {
        (self.replica, self.context, self.transfers, self.sizes) = (
            replica, context, transfers, sizes
        )
        space = SnapshotSpace(replica, context, otherClaims: otherClaims)
        source = SnapshotSource(of: replica.store, on: replica.disk, context)
        resync = ResyncProposer(replica, context)
    }

    deinit { timer?.cancel() }

    /// Resumes the change journal and the partial snapshot copy, if any, that an earlier process left.
    func recover(_ copy: (store: StoreID, progress: SnapshotPullProgress)?) {
        if let copy { target.begin(into: copy.store, from: copy.progress) }
        if !isIdle { startTimer() }
    }

    /// Stops all roles, because the replica has stopped.
    func end() {
        timer.take()?.cancel()
        leader.cancelAll()
        source.revokeViews()
        target.stop()
    }

    func willNeedResync() { startTimer() }
    func willSwitchStore() { source.revokeViews() }
    func didRemoveReplica() { target.didRemoveReplica() }

    // MARK: Leader

    /// The number of snapshots being sent.
    var sendingCount: Int { leader.count }
    func progressBytes(of member: ReplicaID) -> UInt64? { leader.progressBytes(of: member) }

    func start(for member: ReplicaID) {
        startTimer()
        leader.start(member)
    }

    /// Pauses the snapshot transfer to `member` for `NodeCommand.holdTime`. The pause also applies to a transfer that
    /// begins during that time.
    func hold(for member: ReplicaID) { leader.hold(member) }
    func isHeld(_ member: ReplicaID) -> Bool { leader.isHeld(member) }

    // MARK: Target

    var isReceiving: Bool { orderedIn != nil }
    /// The term of the leader that ordered the snapshot which this replica is pulling; nil if none is ordered.
    var orderedIn: Term? { target.orderedIn }
    /// The store into which a snapshot is being copied, if any.
    var store: StoreID? { target.store }

    var shortage: SpaceShortage? { space.shortage }

    /// Sets the nodes that the controller has named as snapshot sources for this new replica.
    func trust(_ sources: [NodeID]) { target.trusted = sources }

    /// Asks the leader for a snapshot, at most once a second, because this follower cannot use the log. The request may
    /// be lost, so call this repeatedly.
    func requestSnapshot() {
        let now = context.now
        guard requestDue <= now, !isReceiving, !replica.isLeader else { return }
        requestDue = now + .seconds(1)
        send(.request, about: replica.id, to: replica.nodeOf(replica.core.leader))
    }

    // MARK: Messages

    func open(_ query: Bytes, for requester: NodeID) throws(DatabaseError) -> any BlockSource {
        let query = try SnapshotQuery.decode(query)
        guard replica.isRaftGroup, !replica.isInstallingSnapshot, !replica.store.isSuspect,
            replica.core.node(of: query.target) == requester
        else {
            throw DatabaseError(
                .unavailable,
                "replica \(replica.id) is not ready to send snapshot data to replica \(query.target) yet"
            )
        }
        startTimer()
        return try source.open(query)
    }

    func receive(notice bytes: Bytes, from sender: NodeID) throws(DatabaseError) {
        let (member, notice) = try SnapshotNotice.decode(bytes)
        guard replica.isRaftGroup else { return }
        startTimer()
        let isFromTarget = replica.core.node(of: member) == sender
        let mayAskForJournal = isFromTarget || sender == replica.leaderNode
        switch notice {
        case .lease(let lease):
            guard member == replica.id, lease.term == replica.core.term, !replica.isLeader,
                replica.acceptSender(lease.leader, at: sender)
            else { return }
            target.receive(lease, from: sender)
        case .request:
            if isFromTarget { replica.step(.snapshotRequested(by: member)) }
        case .resync:
            if isFromTarget { leader.didRequestResync(member) }
        case .progress(let lease, let view, let bytes):
            if isFromTarget { leader.didProgress(member, lease: lease, view: view, bytes: bytes) }
        case .done(let lease, let position):
            if isFromTarget { leader.didFinish(member, lease: lease, at: position) }
        case .keepJournal(let position):
            if mayAskForJournal { source.keepJournal(after: position, for: member) }
        case .releaseJournal:
            if mayAskForJournal { source.release(member) }
        }
    }

    func send(_ notice: SnapshotNotice, about member: ReplicaID, to node: NodeID?) {
        guard let node else { return }
        let bytes = notice.encoded(target: member)
        if node == context.cluster.node {
            // Decoding cannot fail, since the notice was just encoded here.
            try? receive(notice: bytes, from: node)
        } else {
            transfers.notify(.replica, of: replica.group, at: node, bytes)
        }
    }

    /// Sends the notice to all members except `member` itself.
    func sendToMembers(_ notice: SnapshotNotice, about member: ReplicaID) {
        for other in replica.core.membership.all where other.replica != member {
            send(notice, about: member, to: other.node)
        }
    }

    // MARK: Time

    private func startTimer() {
        guard timer == nil, !replica.isFailed else { return }
        timer = context.loop.schedule(
            after: SnapshotLease.interval, repeating: SnapshotLease.interval
        ) { [weak self] in self?.tick() }
    }

    private func tick() {
        let now = context.now
        leader.tick(now)
        target.tick(now)
        source.tick(now, membership: replica.core.membership)
        resync.tick()
        if replica.needsResync, !replica.isLeader, now >= target.resyncDue {
            send(.resync, about: replica.id, to: replica.nodeOf(replica.core.leader))
        }
        if isIdle { timer.take()?.cancel() }
    }

    private var isIdle: Bool {
        leader.count == 0 && source.isIdle && target.isIdle && !replica.needsResync
    }
}
