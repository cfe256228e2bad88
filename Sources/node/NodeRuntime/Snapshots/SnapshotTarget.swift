// The life of a snapshot transfer on its target: when the copy begins, waits, is installed or is discarded.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport

final class SnapshotTarget {
    private enum Phase {
        case copying, installing
        /// The progress file is being removed. This precedes the deletion of a discarded store, because the file must
        /// never name a store that is being deleted.
        case removingFile(isInstalled: Bool, isUnderWay: Bool)
    }

    let space: SnapshotSpace
    /// The nodes that the controller has named as snapshot sources for this new replica.
    var trusted: [NodeID] = []
    private unowned let replica: any SnapshotReceiving
    private let context: NodeContext
    private let transfers: Transfers
    private unowned let notices: any SnapshotNoticeSender
    private var copy: SnapshotCopy?
    private var phase = Phase.copying
    private var hasLoggedStart = false
    private var order = SnapshotOrder() {
        didSet {
            guard (order.current == nil) != (oldValue.current == nil) else { return }
            if order.current == nil { space.release() }
            context.reportSoon()
        }
    }

    init(
        _ replica: any SnapshotReceiving, _ context: NodeContext, transfers: Transfers,
        notices: any SnapshotNoticeSender, space: SnapshotSpace
    ) {
        (self.space, self.replica, self.context) = (space, replica, context)
        (self.transfers, self.notices) = (transfers, notices)
    }

    var isIdle: Bool { copy == nil && order.current == nil }
    var orderedIn: Term? { order.current?.lease.term }
    var resyncDue: Instant { order.resyncDue }
    var store: StoreID? { copy?.store }

    /// Begins a copy into `store`, or resumes one that an earlier process left.
    func begin(into store: StoreID, from progress: SnapshotPullProgress) {
        (phase, hasLoggedStart) = (.copying, false)
        copy = SnapshotCopy(
            replacing: replica.store, on: replica.disk, into: store, from: progress, context,
            transfers: transfers,
            allowance: { [unowned self] in allowance },
            didEnd: { [unowned self] outcome in
                switch outcome {
                case .complete(let contents): install(contents)
                case .failed(let reason): discard(because: reason)
                }
            })
    }

    /// Stops copying, because the replica has stopped. The progress file stays, so that the next process can resume.
    func stop() {
        copy?.stop()
        order.drop()
    }

    /// Deletes the snapshot's progress file, after the replica was removed together with the partly copied store.
    func didRemoveReplica() {
        guard let file = copy?.file else { return }
        context.jobs.run(on: replica.disk.transferThreads.reader) {
            // A failure is harmless, since the file of a removed replica is never read.
            try? file.remove()
        } then: {
        }
    }

    // MARK: The lease

    /// The replica's applied position; nil while its records are being replaced or may differ from the other replicas'.
    private var usable: LogPosition? {
        replica.isInstallingSnapshot || replica.store.isSuspect ? nil : replica.store.state.applied
    }

    func receive(_ lease: SnapshotLease, from leader: NodeID) {
        if let position = order.receive(lease, from: leader, usable: usable, now: context.now) {
            return send(.done(lease: lease.id, position: position), to: leader)
        }
        if !replica.isInstallingSnapshot { proceed(under: lease) }
        report()
    }

    private func proceed(under lease: SnapshotLease) {
        if copy == nil { begin(into: replica.disk.allocateStore(), from: SnapshotPullProgress()) }
        guard case .copying = phase, let copy else { return }
        space.review(lease, for: copy)
        let applied = replica.store.state.applied
        if replica.store.isSuspect, space.shortage != nil,
            order.postponeResync(applied: applied.index, now: context.now)
        {
            finish(at: applied)
            return discard(
                because:
                    "the snapshot does not fit on the disk, and the group needs this replica to commit"
            )
        }
        if !hasLoggedStart, allowance != nil {
            hasLoggedStart = true
            context.log.notice(
                "receiving a snapshot",
                [
                    LogField("group", replica.group), LogField("index", lease.floor),
                    LogField("resumed_bytes", copy.plan.stored.bytes),
                ])
        }
        copy.proceed()
    }

    private func report() {
        guard let (lease, leader, _) = order.current else { return }
        let pulled = copy?.plan.pulled ?? SnapshotPullProgress()
        send(
            .progress(lease: lease.id, view: pulled.newestView.index, bytes: pulled.bytes),
            to: leader)
        guard let copy, pulled.hasBegun || allowance != nil else { return }
        for node in lease.followers + [leader] {
            send(.keepJournal(after: copy.plan.stored.position), to: node)
        }
    }

    private func send(_ notice: SnapshotNotice, to node: NodeID) {
        notices.send(notice, about: replica.id, to: node)
    }

    private var allowance: SnapshotCopy.Allowance? {
        guard let (lease, leader, _) = order.current, lease.term >= replica.core.term,
            !lease.isPaused, space.allowsPull(after: copy?.plan.bufferedBytes ?? 0),
            !replica.isInstallingSnapshot
        else { return nil }
        let (nodes, own) = (context.cluster.map.nodes, context.cluster.node)
        let isVoter = replica.core.membership.isVoter(replica.id)
        let sources = SnapshotSources.candidates(
            leader: leader, followers: lease.followers,
            trusted: isVoter ? nil : trusted,
            isNear: { nodes[$0]?.zone == nodes[own]?.zone })
        // The log of a replica that needs a resync is up to date, and a snapshot must reach its end to be installed.
        let last = replica.core.lastPosition
        let logged = replica.needsResync && last.term == lease.term ? last.index : .none
        return SnapshotCopy.Allowance(
            term: lease.term, floor: max(lease.floor, logged), sources: sources,
            avoidsLeader: !isVoter && !trusted.contains(leader), hasMajority: lease.hasMajority,
            snapshotCount: space.snapshotCount)
    }

    func tick(_ now: Instant) {
        if case .removingFile(let isInstalled, false) = phase {
            removeFile(isInstalled: isInstalled)
        }
        guard !replica.isInstallingSnapshot else { return }
        order.expire(usable: usable, isLeader: replica.isLeader, now: now)
        guard case .copying = phase, let copy else { return }
        let view = copy.plan.pulled.newestView
        if order.needsCopy(at: view, applied: replica.store.state.applied) {
            copy.proceed()
        } else {
            discard(because: "the snapshot is no longer needed")
        }
    }

    // MARK: The end

    private func install(_ contents: StoreContents) {
        let position = contents.state.applied
        guard let leader = order.current?.lease.leader, replica.canInstallSnapshot(at: position)
        else {
            finish(at: position)
            return discard(because: "the snapshot is no longer needed")
        }
        phase = .installing
        do throws(DatabaseError) {
            try replica.installSnapshot(contents, from: leader) { [unowned self] in
                finish(at: position)
                removeFile(isInstalled: true)
            }
        } catch {
            replica.disk.report(error)
            discard(because: error.message)
        }
    }

    private func finish(at position: LogPosition) {
        guard let (lease, leader, _) = order.current else { return }
        report()
        order.finish(at: position)
        send(.done(lease: lease.id, position: position), to: leader)
    }

    private func discard(because reason: String) {
        copy?.stop()
        context.metrics.snapshotsNotReceived.increment()
        context.log.notice(
            "snapshot discarded", [LogField("group", replica.group), LogField("reason", reason)])
        removeFile(isInstalled: false)
    }

    private func removeFile(isInstalled: Bool) {
        guard let file = copy?.file, let store else { return }
        phase = .removingFile(isInstalled: isInstalled, isUnderWay: true)
        // Not on the writer thread, which may be waiting for the space that discarding the snapshot frees.
        context.jobs.fetch(on: replica.disk.transferThreads.reader) {
            Result { () throws(DatabaseError) in try file.remove() }
        } then: { [weak self] (result: Result<Void, DatabaseError>) in
            guard let self, !replica.isFailed else { return }
            if case .failure(let error) = result {
                phase = .removingFile(isInstalled: isInstalled, isUnderWay: false)
                return replica.disk.report(error)
            }
            copy = nil
            notices.sendToMembers(.releaseJournal, about: replica.id)
            if !isInstalled { replica.discardSnapshot(in: store) }
        }
    }
}
