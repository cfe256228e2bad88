// The leader's part in snapshot transfers: it orders them, and keeps the log that follows them.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

final class SnapshotLeader {
    private static let silenceMax = Nanoseconds.seconds(20)
    private static let sizeInterval = Nanoseconds.seconds(2)

    private struct Order {
        var lease = SnapshotLease()
        var heard: Instant
        var sizeDue = Instant.origin
        var bytes = CopiedBytes.ofSnapshot
    }

    private unowned let replica: any SnapshotSending
    private let context: NodeContext
    private let sizes: SizeScanner
    private unowned let notices: any SnapshotNoticeSender
    private var orders: [ReplicaID: Order] = [:]
    private var heldUntil: [ReplicaID: Instant] = [:]
    private var turns = ResyncTurns()

    init(
        _ replica: any SnapshotSending, _ context: NodeContext, sizes: SizeScanner,
        notices: any SnapshotNoticeSender
    ) {
        (self.replica, self.context, self.sizes, self.notices) = (replica, context, sizes, notices)
    }

    var count: Int { orders.count }

    func progressBytes(of target: ReplicaID) -> UInt64? { orders[target]?.bytes.total }

    func hold(_ target: ReplicaID) {
        let now = context.now
        heldUntil = heldUntil.filter { $0.value > now }
        heldUntil[target] = now + NodeCommand.holdTime
        renew(target)
    }

    func isHeld(_ target: ReplicaID) -> Bool { context.now < heldUntil[target] ?? .origin }

    func start(_ target: ReplicaID) {
        var order = Order(heard: context.now)
        order.lease.id = context.random.next()
        order.lease.leader = replica.id
        order.lease.term = replica.core.term
        order.lease.floor = replica.store.state.applied.index
        if orders.updateValue(order, forKey: target) == nil {
            replica.logSnapshotStart(to: target, at: order.lease.floor)
        }
        // Ahead of later commits on the same connections, so that all journals begin before the first view.
        notices.sendToMembers(.keepJournal(after: .none), about: target)
        renew(target)
    }

    func didRequestResync(_ target: ReplicaID) {
        guard replica.mayCopy, !replica.store.isSuspect else { return }
        var lease = SnapshotLease()
        lease.leader = replica.id
        update(&lease, for: target)
        let isAdmitted = turns.admit(
            target, in: replica.core.membership, hasMajority: lease.hasMajority, now: context.now)
        if isAdmitted { replica.step(.snapshotRequested(by: target)) }
    }

    func didProgress(_ target: ReplicaID, lease: UInt64, view: LogIndex, bytes: UInt64) {
        guard var order = orders[target], order.lease.id == lease else { return }
        if order.bytes.update(to: bytes) { context.reportSoon() }
        order.heard = context.now
        orders[target] = order
        let index = min(max(view, order.lease.floor), replica.core.commit)
        replica.step(.snapshotAdvanced(to: target, index: index))
    }

    func didFinish(_ target: ReplicaID, lease: UInt64, at position: LogPosition) {
        turns.didFinish(target)
        if orders[target]?.lease.id == lease { end(target, at: position, failure: nil) }
    }

    func cancelAll() { orders = [:] }

    func tick(_ now: Instant) {
        orders = orders.filter { replica.isLeader && $0.value.lease.term == replica.core.term }
        for (target, order) in orders.sortedByKey {
            guard let follower = replica.core.progress.first(where: { $0.member.replica == target })
            else {
                end(target, failure: "the follower has left the group")
                notices.sendToMembers(.releaseJournal, about: target)
                continue
            }
            if follower.state != .snapshot {
                let hasArrived = follower.match >= order.lease.floor
                end(target, failure: hasArrived ? nil : "the follower no longer needs a snapshot")
            } else if now - order.heard > Self.silenceMax {
                end(target, failure: "the follower does not respond")
            } else if turns.revoke(
                from: target, in: replica.core.membership, hasMajority: order.lease.hasMajority)
            {
                end(target, failure: "the group has no quorum without the follower")
            } else {
                renew(target)
            }
        }
    }

    private func end(_ target: ReplicaID, at position: LogPosition = .init(), failure: String?) {
        guard let order = orders.removeValue(forKey: target) else { return }
        if failure == nil { notices.sendToMembers(.releaseJournal, about: target) }
        replica.snapshotEnded(
            to: target, at: position, bytes: order.bytes.total ?? 0, failure: failure)
    }

    private func renew(_ target: ReplicaID) {
        guard var order = orders[target], replica.isLeader else { return }
        let now = context.now
        update(&order.lease, for: target)
        order.lease.isPaused = isHeld(target)
        if order.sizeDue <= now {
            (order.lease.groupBytes, order.lease.isSizeComplete) = groupSize
            order.sizeDue = now + Self.sizeInterval
        }
        orders[target] = order
        notices.send(.lease(order.lease), about: target, to: replica.nodeOf(target))
    }

    private func update(_ lease: inout SnapshotLease, for target: ReplicaID) {
        let now = context.now
        let replicating = replica.core.progress.compactMap { follower -> SnapshotLease.Follower? in
            guard follower.state == .replicate, follower.member.replica != target,
                let silence = follower.silence(at: now)
            else {
                return nil
            }
            return .init(member: follower.member, match: follower.match, silence: silence)
        }
        lease.renew(
            replicating, in: replica.core.membership, logStart: replica.core.logStart,
            memoryStart: replica.core.compacted.index)
    }

    /// The group's size in bytes, and whether that covers all shards. It is the lower of two overestimates, if both
    /// exist: the size scan ignores compression, and the engine counts overwritten records.
    private var groupSize: (UInt64, isComplete: Bool) {
        let shards = replica.store.state.shards.elements
        let counted = shards.compactMap { sizes.reports[$0.shard.id]?.bytes }
        let (sum, stored) = (counted.reduce(0, +), replica.store.estimatedDiskBytes)
        if let stored { return (counted.count == shards.count ? min(sum, stored) : stored, true) }
        let reports = sizes.reports
        return (sum, shards.allSatisfy { $0.phase != .owned || reports[$0.shard.id] != nil })
    }
}
