// The leader's side of a snapshot: streams the pieces of a group.
//
// Only for clusters at format version 5 and below. Later ones pull their snapshots: see `SnapshotTransfers`.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import WireProtocol

/// Streams a snapshot of one group to one follower, a few chunks ahead of the follower's acknowledgements.
/// Unacknowledged chunks are kept and repeated, so a broken connection does not restart the snapshot. Gives up when the
/// follower is silent for `silenceMax`. The send rate adapts to the client latency on both nodes.
final class SnapshotSender {
    static let window = 4
    static let silenceMax = Nanoseconds.seconds(20)
    static let repeatAfter = Nanoseconds.seconds(1)
    /// The time limit for reading one chunk.
    private static let readingMax = Nanoseconds(TurnShares.engineShare.count / UInt64(window))

    let snapshot: UInt64
    let target: ReplicaID
    private unowned let replica: any PushedSnapshotHost
    private let context: NodeContext
    private let isHeld: () -> Bool
    /// Called when the transfer ends, with the reason if it failed, or nil if the follower has the snapshot.
    private let didEnd: (SnapshotSender, String?) -> Void
    private let reader: SnapshotReader
    /// `Backlog.appliedBytes` when the last chunk was read.
    private var appliedBytes: Int
    private var unacknowledged: [SnapshotChunk] = []
    private var nextSequence: UInt32 = 0
    private var isRead = false
    private var lastHeard: Instant
    private var timer: LoopTimer?
    private var request: IORequest?
    /// The follower's last reported client latency, in percent of its bound.
    private var strainThere: UInt32 = 0
    private(set) var sentBytes = 0

    init(
        from replica: any PushedSnapshotHost, to target: ReplicaID, _ context: NodeContext,
        isHeld: @escaping () -> Bool, didEnd: @escaping (SnapshotSender, String?) -> Void
    ) throws(DatabaseError) {
        (self.replica, self.context, self.isHeld, self.didEnd) = (replica, context, isHeld, didEnd)
        self.target = target
        var bounds = SnapshotReader.Bounds()
        bounds.loggedBytesMax = min(bounds.loggedBytesMax, context.limits.tuning.retainedBytesMax)
        reader = try SnapshotReader(replica.store, bounds)
        appliedBytes = replica.backlog.appliedBytes
        snapshot = context.random.next()
        lastHeard = context.now
        timer = context.loop.schedule(
            after: Self.repeatAfter, repeating: Self.repeatAfter
        ) { [unowned self] in repeatOrGiveUp() }
    }

    deinit { cancel() }

    /// The log position of the snapshot's current view, which may still advance.
    var position: LogPosition { reader.contents.state.applied }
    var progressBytes: Int { reader.progressBytes }

    func cancel() {
        timer?.cancel()
        request?.cancel()
    }

    /// Whether the controller has paused the snapshot. The first chunk is always sent, so that the follower starts one.
    private var isPaused: Bool { nextSequence > 0 && isHeld() }

    /// Reads and sends chunks, as the disk's scheduler allows, until `window` chunks are unacknowledged.
    func advance() {
        guard !isRead, unacknowledged.count < Self.window, request == nil, !isPaused else { return }
        request = replica.disk.scheduler.request(.repair) { [weak self] grant in
            self?.request = nil
            self?.sendChunk(bytesMax: Int(grant.chunkBytes))
        }
    }

    private func sendChunk(bytesMax: Int) {
        do throws(DatabaseError) {
            let (chunk, pacedBytes) = try readChunk(bytesMax: bytesMax)
            replica.disk.scheduler.charge(
                .repair, bytes: pacedBytes, peer: PeerLoad(strain: strainThere))
            unacknowledged.append(chunk)
            send(chunk)
            advance()
        } catch {
            didEnd(self, error.message)
            replica.disk.report(error)
        }
    }

    func receive(_ ack: SnapshotAck) {
        lastHeard = context.now
        strainThere = ack.strain
        guard !ack.isRefused else {
            didEnd(self, "the follower has restarted, dropped the snapshot or no longer needs it")
            return
        }
        reader.learn(mayAdvance: ack.mayAdvance)
        replica.step(.snapshotAdvanced(to: target, index: position.index))
        unacknowledged.removeAll { $0.sequence < ack.next }
        if isRead, unacknowledged.isEmpty {
            didEnd(self, nil)
        } else {
            advance()
        }
    }

    private func readChunk(
        bytesMax: Int
    ) throws(DatabaseError) -> (SnapshotChunk, pacedBytes: Int) {
        let end = context.now + Self.readingMax
        reader.didLog(bytes: replica.backlog.appliedBytes - appliedBytes)
        appliedBytes = replica.backlog.appliedBytes
        let (piece, pacedBytes) = try reader.read(bytesMax: bytesMax) { context.now > end }
        isRead = piece.isLast
        let bytes = piece.byteCount
        sentBytes += bytes
        context.metrics.snapshotBytesSent.increment(by: UInt64(bytes))
        defer { nextSequence += 1 }
        return (chunk(nextSequence, piece), pacedBytes)
    }

    private func chunk(_ sequence: UInt32, _ piece: SnapshotPiece) -> SnapshotChunk {
        SnapshotChunk(
            group: replica.group, from: replica.id, to: target, term: replica.core.term,
            snapshot: snapshot, sequence: sequence, position: position,
            floor: reader.contents.state.floor, piece: piece)
    }

    private func send(_ chunk: SnapshotChunk) {
        guard let node = replica.nodeOf(target) else { return }
        context.peers.send(.snapshotChunk, to: node) { chunk.encode(into: &$0) }
    }

    private func repeatOrGiveUp() {
        if context.now - lastHeard > Self.silenceMax {
            didEnd(self, "the follower does not respond")
        } else if reader.isSettled, !isRead, position.index < replica.core.compacted.index {
            didEnd(self, "the follower cannot keep up with the write rate")
        } else if context.now - lastHeard >= Self.repeatAfter {
            for chunk in unacknowledged { send(chunk) }
            // During a pause. The follower ignores a chunk that is out of sequence, but answers and keeps what it has.
            if unacknowledged.isEmpty, nextSequence > 0 {
                send(chunk(nextSequence + 1, SnapshotPiece()))
            }
        }
    }
}
