// Snapshots that a leader pushes, for clusters at format version 5 and below. Later ones use `SnapshotTransfers`.

import KVBase
import Metrics
import NodeCore
import ReplicationCore
import SystemdSupport
import WireProtocol

protocol PushedSnapshotHost: SnapshotSending, SnapshotReceiving {
    var backlog: Backlog { get }
    /// Makes the node tick the replica, which it otherwise skips while the replica is idle.
    func wake()
}

/// Holds the snapshots that one replica pushes, and the one that it receives. A replica creates this on first use.
final class PushedSnapshots {
    private unowned let replica: any PushedSnapshotHost
    private let context: NodeContext
    /// The pulled snapshots of the same replica, which take precedence.
    private let pulled: SnapshotTransfers
    private var senders: [ReplicaID: SnapshotSender] = [:]
    private var incoming: SnapshotReceiver? { didSet { replica.wake() } }

    init(_ replica: any PushedSnapshotHost, _ context: NodeContext, pulled: SnapshotTransfers) {
        (self.replica, self.context, self.pulled) = (replica, context, pulled)
    }

    /// The store that receives a snapshot; nil if none is being received.
    var store: StoreID? { incoming?.store }
    var sendingCount: Int { senders.count }

    /// The bytes sent so far of the snapshot for `target`, or nil if none is being sent.
    func progressBytes(of target: ReplicaID) -> UInt64? {
        senders[target].map { UInt64($0.progressBytes) }
    }

    /// Cancels all outgoing and incoming pushed snapshots. Call it when the replica stops.
    func end() {
        cancelSenders()
        incoming = nil
    }

    // MARK: Leader

    func start(to target: ReplicaID) {
        do throws(DatabaseError) {
            let sender = try SnapshotSender(
                from: replica, to: target, context, isHeld: { [pulled] in pulled.isHeld(target) },
                didEnd: { [unowned self] in end($0, failure: $1) })
            senders[target] = sender
            replica.logSnapshotStart(to: target, at: sender.position.index)
            sender.advance()
        } catch {
            replica.disk.report(error)
            // The core asks for another one after the next heartbeat.
            replica.step(
                .snapshotSent(to: target, position: replica.store.state.applied, succeeded: false))
        }
    }

    func receive(_ ack: SnapshotAck) {
        guard ack.to == replica.id, let sender = senders[ack.from], sender.snapshot == ack.snapshot
        else { return }
        sender.receive(ack)
    }

    /// Cancels all outgoing snapshots and releases their engine views, without telling the Raft core.
    func cancelSenders() {
        for (_, sender) in senders.sortedByKey { sender.cancel() }
        senders.removeAll()
    }

    func willSwitchStore() {
        for (_, sender) in senders.sortedByKey {
            end(
                sender,
                failure: "cannot send a snapshot: this replica is itself installing a snapshot")
        }
    }

    private func end(_ sender: SnapshotSender, failure: String?) {
        guard senders[sender.target] === sender else { return }
        senders[sender.target] = nil
        sender.cancel()
        replica.snapshotEnded(
            to: sender.target, at: sender.position, bytes: UInt64(sender.sentBytes),
            failure: failure)
    }

    // MARK: Follower

    /// Handles a chunk of a pushed snapshot. Throws `.malformed` if it cannot be decoded.
    func receive(_ chunk: SnapshotChunk, from sender: NodeID) throws(DatabaseError) {
        guard !replica.isFailed, chunk.to == replica.id,
            replica.acceptSender(chunk.from, at: sender)
        else { return }
        // The sender repeats it for a while, and starts over later.
        guard replica.disk.lackOfSpace == nil else { return }
        do throws(DatabaseError) {
            guard let receiver = try receiver(for: chunk) else {
                acknowledge(chunk.snapshot, of: chunk.from, next: 0, isRefused: true)
                return
            }
            receiver.heardAt = context.now
            context.times.recordDisturbance(at: context.now)
            receiver.add(chunk)
            try write(receiver)
        } catch {
            if error.code == .malformed { throw error }
            replica.disk.report(error)
        }
    }

    /// Continues writing a received snapshot once the engine is no longer stalled. Call it at every tick.
    func resume() {
        guard let receiver = incoming, receiver.hasWaiting, !replica.store.engine.isStalled,
            replica.disk.lackOfSpace == nil
        else { return }
        do throws(DatabaseError) {
            try write(receiver)
        } catch {
            // The sender repeats a malformed chunk, and its connection is closed then.
            if error.code != .malformed { replica.disk.report(error) }
        }
    }

    private func write(_ receiver: SnapshotReceiver) throws(DatabaseError) {
        while let piece = try receiver.write(into: replica.store) {
            context.metrics.snapshotBytesReceived.increment(by: UInt64(piece.byteCount))
            for range in piece.cleared {
                replica.disk.reclaim(range.keys(in: receiver.store), of: replica.store.engineKind)
            }
        }
        if receiver.isWhole, !receiver.isInstalling { return try install(receiver) }
        // The last chunk is acknowledged only after the installation: the leader then probes this replica's log for the
        // snapshot's position, and would send another snapshot if the log still lacked it.
        let next = receiver.isInstalling ? receiver.next - 1 : receiver.next
        acknowledge(receiver.snapshot, of: receiver.sender, next: next)
    }

    /// Returns the receiver of the chunk's snapshot, or nil if the replica does not want that snapshot. The first chunk
    /// of a wanted snapshot creates a receiver, which replaces any earlier one.
    private func receiver(for chunk: SnapshotChunk) throws(DatabaseError) -> SnapshotReceiver? {
        if let present = incoming, present.snapshot == chunk.snapshot { return present }
        guard chunk.sequence == 0, chunk.term >= replica.core.term,
            replica.core.needsSnapshot(at: chunk.position), !replica.isInstallingSnapshot,
            pulled.store == nil
        else { return nil }
        let receiver = try SnapshotReceiver(first: chunk, store: replica.disk.allocateStore())
        drop()
        incoming = receiver
        context.log.notice(
            "receiving a snapshot",
            [LogField("group", replica.group), LogField("index", chunk.position.index)])
        return receiver
    }

    private func acknowledge(
        _ snapshot: UInt64, of sender: ReplicaID, next: UInt32, isRefused: Bool = false
    ) {
        guard let target = replica.nodeOf(sender) else { return }
        let ack = SnapshotAck(
            group: replica.group, from: replica.id, to: sender, snapshot: snapshot, next: next,
            isRefused: isRefused, strain: context.times.strain)
        context.peers.send(.snapshotAck, to: target) { ack.encode(into: &$0) }
    }

    private func install(_ receiver: SnapshotReceiver) throws(DatabaseError) {
        guard replica.canInstallSnapshot(at: receiver.position) else {
            incoming = nil
            replica.discardSnapshot(in: receiver.store)
            return acknowledge(receiver.snapshot, of: receiver.sender, next: receiver.next)
        }
        try replica.installSnapshot(receiver.contents, from: receiver.sender) { [unowned self] in
            incoming = nil
            acknowledge(receiver.snapshot, of: receiver.sender, next: receiver.next)
        }
        receiver.isInstalling = true
    }

    /// Drops an incoming snapshot that is no longer needed, or whose sender is silent. The replica continues with its
    /// old records, which an unsafe quorum recovery can then use.
    func dropIfUnneeded() {
        guard let receiver = incoming, !receiver.isInstalling,
            !replica.core.needsSnapshot(at: receiver.position)
                || context.now - receiver.heardAt > SnapshotReceiver.patience
        else { return }
        drop()
    }

    /// Discards the incoming snapshot, which must not be in the middle of its installation.
    func drop() {
        guard let receiver = incoming else { return }
        incoming = nil
        context.metrics.snapshotsNotReceived.increment()
        replica.discardSnapshot(in: receiver.store)
        context.reportSoon()
    }
}
