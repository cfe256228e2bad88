// The follower's side of a snapshot: fills a new store and switches to it in one batch.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport
import WireProtocol

/// Receives one snapshot. Until the switch the replica's own store is untouched; a crash before it
/// leaves garbage in an unused store, never a half-filled replica.
final class SnapshotReceiver {
    /// A sender that is silent for so long has ended, or begins anew.
    fileprivate static let patience = Nanoseconds.seconds(10)

    let snapshot: UInt64
    let sender: ReplicaID
    let position: LogPosition
    let store: StoreID
    private(set) var next: UInt32 = 0
    private(set) var receivedBytes: UInt64 = 0
    private(set) var state: GroupState
    /// Everything came; the engine is being made durable and nothing may be applied.
    fileprivate(set) var isInstalling = false
    fileprivate var heardAt = Instant.origin

    init(first chunk: SnapshotChunk, store: StoreID) throws(DatabaseError) {
        snapshot = chunk.snapshot
        sender = chunk.from
        position = chunk.position
        self.store = store
        state = try ByteReader.decode(chunk.state) { (reader) throws(DatabaseError) in
            try GroupState(from: &reader, applied: chunk.position, floor: chunk.floor)
        }
    }

    /// Writes the chunk when it is the next one, and the engine need not wait for the disk: the sender repeats it.
    func take(_ chunk: SnapshotChunk, into replica: ReplicaStore) throws(DatabaseError) {
        guard chunk.sequence == next, !isInstalling, !replica.engine.isHeldUp else { return }
        receivedBytes += UInt64(
            try replica.fill(store, with: chunk.records, areFirst: next == 0))
        next += 1
    }
}

extension GroupReplica {
    /// Throws `.malformed` for a snapshot that cannot be read.
    func receive(_ chunk: SnapshotChunk, from sender: NodeID) throws(DatabaseError) {
        guard !isFailed, chunk.to == id, isHeard(chunk.from, at: sender) else { return }
        // The sender repeats it for a while, and begins anew later.
        guard disk.lackOfRoom == nil else { return }
        do throws(DatabaseError) {
            guard let receiver = try receiver(for: chunk) else {
                acknowledge(chunk.snapshot, of: chunk.from, next: 0, isRefused: true)
                return
            }
            receiver.heardAt = node.now
            node.times.noteDisturbance(at: node.now)
            let before = receiver.receivedBytes
            try receiver.take(chunk, into: store)
            node.metrics.snapshotBytesReceived.increment(by: receiver.receivedBytes - before)
            if chunk.isLast, receiver.next == chunk.sequence + 1, !receiver.isInstalling {
                return try install(receiver)
            }
            // The last chunk is acknowledged once everything is installed: the leader looks for the place
            // in the log then, and would send a snapshot again to a log that is still without it.
            let next = receiver.isInstalling ? receiver.next - 1 : receiver.next
            acknowledge(receiver.snapshot, of: receiver.sender, next: next)
        } catch {
            if error.code == .malformed { throw error }
            disk.report(error)
        }
    }

    /// The receiver of the chunk's snapshot, a new one for a first chunk; nil when it is not wanted.
    private func receiver(for chunk: SnapshotChunk) throws(DatabaseError) -> SnapshotReceiver? {
        if let present = snapshotReceiver, present.snapshot == chunk.snapshot { return present }
        guard chunk.sequence == 0, chunk.term >= core.term,
            core.needsSnapshot(at: chunk.position), snapshotReceiver?.isInstalling != true
        else { return nil }
        let receiver = try SnapshotReceiver(first: chunk, store: disk.allocateStore())
        if let old = snapshotReceiver {
            node.metrics.snapshotsNotReceived.increment()
            discard(old)
        }
        snapshotReceiver = receiver
        node.log.notice(
            "receiving a snapshot",
            [LogField("group", group), LogField("index", chunk.position.index)])
        return receiver
    }

    private func acknowledge(
        _ snapshot: UInt64, of sender: ReplicaID, next: UInt32, isRefused: Bool = false
    ) {
        guard let target = nodeOf(sender) else { return }
        let ack = SnapshotAck(
            group: group, from: id, to: sender, snapshot: snapshot, next: next,
            isRefused: isRefused, strain: node.times.strain)
        node.peers.send(.snapshotAck, to: target) { ack.encode(into: &$0) }
    }

    /// Switches to the received store, makes it durable, then tells the core.
    private func install(_ receiver: SnapshotReceiver) throws(DatabaseError) {
        guard core.needsSnapshot(at: receiver.position) else {
            snapshotReceiver = nil
            discard(receiver)
            return acknowledge(receiver.snapshot, of: receiver.sender, next: receiver.next)
        }
        try store.install(receiver.state, in: receiver.store)
        settledWrites = SettledWrites(isWhole: false)
        mark = .zero
        receiver.isInstalling = true
        disk.checkpoint(store.engine) { [weak self] in
            guard let self, !isFailed else { return }
            snapshotReceiver = nil
            backlog.skip(through: receiver.position.index)
            step(
                .snapshotInstalled(
                    position: receiver.position, membership: receiver.state.membership,
                    from: receiver.sender))
            acknowledge(receiver.snapshot, of: receiver.sender, next: receiver.next)
            // In case the log brought the core this far meanwhile, so that it let the snapshot be.
            step(.applied(store.state.applied.index))
            node.garbage.add(self)
            node.metrics.snapshotsReceived.increment()
            node.log.notice(
                "snapshot installed",
                [LogField("group", group), LogField("index", receiver.position.index)],
                event: .snapshotInstalled)
            markDirty()
        }
    }

    /// Ends the receipt of a snapshot whose sender gave up, or is gone: the replica goes on with what it had, and a
    /// revival can count on it.
    func dropUnneededSnapshot() {
        guard let receiver = snapshotReceiver, !receiver.isInstalling,
            !core.needsSnapshot(at: receiver.position)
                || node.now - receiver.heardAt > SnapshotReceiver.patience
        else { return }
        snapshotReceiver = nil
        node.metrics.snapshotsNotReceived.increment()
        discard(receiver)
        node.controllers.reportSoon()
    }

    private func discard(_ receiver: SnapshotReceiver) {
        store.discard(receiver.store)
        node.garbage.add(self)
    }

    var isInstallingSnapshot: Bool { snapshotReceiver?.isInstalling ?? false }
}
