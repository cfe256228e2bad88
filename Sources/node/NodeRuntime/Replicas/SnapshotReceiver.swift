// The follower's side of a snapshot: fills a new store and switches to it in one batch.
//
// Only for clusters at format version 5 and below. Later ones pull their snapshots: see `ReplicaFills`.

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
    /// A sender that is silent for so long has ended, or starts over.
    fileprivate static let patience = Nanoseconds.seconds(10)

    let snapshot: UInt64
    let sender: ReplicaID
    private(set) var next: UInt32 = 0
    /// Of the store that is being filled.
    private(set) var contents: StoreContents
    private(set) var isWhole = false
    /// Everything came; the engine is being made durable and nothing may be applied.
    fileprivate(set) var isInstalling = false
    /// Chunks from `next` on that the engine could not take yet.
    private var waiting: [SnapshotChunk] = []
    fileprivate var heardAt = Instant.origin

    init(first chunk: SnapshotChunk, store: StoreID) throws(DatabaseError) {
        snapshot = chunk.snapshot
        sender = chunk.from
        contents = StoreContents(id: store, state: try Self.state(of: chunk))
    }

    var store: StoreID { contents.id }
    /// The last chunk may bring a later one.
    var position: LogPosition { contents.state.applied }

    var hasWaiting: Bool { !waiting.isEmpty }

    /// Keeps the chunk when it is the next one: the sender repeats others.
    func add(_ chunk: SnapshotChunk) {
        guard Int(chunk.sequence) == Int(next) + waiting.count, !isWhole,
            waiting.count < SnapshotSender.window
        else { return }
        waiting.append(chunk)
    }

    /// Writes the next piece, unless the engine would have to wait for the disk.
    func write(into replica: ReplicaStore) throws(DatabaseError) -> SnapshotPiece? {
        guard hasWaiting, !isWhole, !replica.engine.isHeldUp else { return nil }
        let chunk = waiting.removeFirst()
        // Those behind one that fails come again with it.
        defer { if next == chunk.sequence { waiting = [] } }
        let piece = chunk.piece
        if next > 0, !piece.state.isEmpty { contents.state = try Self.state(of: chunk) }
        try replica.fill(store, with: piece, isFirst: next == 0)
        contents.garbage += piece.garbage.map { $0.keys(in: store) }
        contents.sweeps += piece.sweeps.map { $0.keys(in: store) }
        next += 1
        isWhole = piece.isLast
        return piece
    }

    private static func state(of chunk: SnapshotChunk) throws(DatabaseError) -> GroupState {
        try ByteReader.decode(chunk.piece.state) { (reader) throws(DatabaseError) in
            try GroupState(from: &reader, applied: chunk.position, floor: chunk.floor)
        }
    }
}

extension GroupReplica {
    /// Throws `.malformed` for a snapshot that cannot be read.
    func receive(_ chunk: SnapshotChunk, from sender: NodeID) throws(DatabaseError) {
        guard !isFailed, chunk.to == id, isHeard(chunk.from, at: sender) else { return }
        // The sender repeats it for a while, and starts over later.
        guard disk.lackOfRoom == nil else { return }
        do throws(DatabaseError) {
            guard let receiver = try receiver(for: chunk) else {
                acknowledge(chunk.snapshot, of: chunk.from, next: 0, isRefused: true)
                return
            }
            receiver.heardAt = node.now
            node.times.noteDisturbance(at: node.now)
            receiver.add(chunk)
            try write(receiver)
        } catch {
            if error.code == .malformed { throw error }
            disk.report(error)
        }
    }

    /// Called every tick: goes on as soon as an engine that was held up can.
    func resumeSnapshot() {
        guard let receiver = snapshotReceiver, receiver.hasWaiting, !store.engine.isHeldUp,
            disk.lackOfRoom == nil
        else { return }
        do throws(DatabaseError) {
            try write(receiver)
        } catch {
            // What is malformed comes again, and ends its connection then.
            if error.code != .malformed { disk.report(error) }
        }
    }

    private func write(_ receiver: SnapshotReceiver) throws(DatabaseError) {
        while let piece = try receiver.write(into: store) {
            node.metrics.snapshotBytesReceived.increment(by: UInt64(piece.byteCount))
            for range in piece.cleared {
                disk.reclaim(range.keys(in: receiver.store), of: store.engineKind)
            }
        }
        if receiver.isWhole, !receiver.isInstalling { return try install(receiver) }
        // The last chunk is acknowledged once everything is installed: the leader looks for the place
        // in the log then, and would send a snapshot again to a log that is still without it.
        let next = receiver.isInstalling ? receiver.next - 1 : receiver.next
        acknowledge(receiver.snapshot, of: receiver.sender, next: next)
    }

    /// The receiver of the chunk's snapshot, a new one for a first chunk; nil when it is not wanted.
    private func receiver(for chunk: SnapshotChunk) throws(DatabaseError) -> SnapshotReceiver? {
        if let present = snapshotReceiver, present.snapshot == chunk.snapshot { return present }
        guard chunk.sequence == 0, chunk.term >= core.term,
            core.needsSnapshot(at: chunk.position), !isInstallingSnapshot, fills.store == nil
        else { return nil }
        let receiver = try SnapshotReceiver(first: chunk, store: disk.allocateStore())
        dropPushedSnapshot()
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

    private func install(_ receiver: SnapshotReceiver) throws(DatabaseError) {
        guard canInstallSnapshot(at: receiver.position) else {
            snapshotReceiver = nil
            discardSnapshot(in: receiver.store)
            return acknowledge(receiver.snapshot, of: receiver.sender, next: receiver.next)
        }
        try installSnapshot(receiver.contents, from: receiver.sender) { [unowned self] in
            snapshotReceiver = nil
            acknowledge(receiver.snapshot, of: receiver.sender, next: receiver.next)
        }
        receiver.isInstalling = true
    }

    /// Ends the receipt of a snapshot whose sender gave up, or is gone: the replica goes on with what it had, and a
    /// revival can count on it.
    func dropUnneededSnapshot() {
        guard let receiver = snapshotReceiver, !receiver.isInstalling,
            !core.needsSnapshot(at: receiver.position)
                || node.now - receiver.heardAt > SnapshotReceiver.patience
        else { return }
        dropPushedSnapshot()
    }

    /// Precondition: it is not being installed.
    func dropPushedSnapshot() {
        guard let receiver = snapshotReceiver else { return }
        snapshotReceiver = nil
        node.metrics.snapshotsNotReceived.increment()
        discardSnapshot(in: receiver.store)
        node.controllers.reportSoon()
    }
}
