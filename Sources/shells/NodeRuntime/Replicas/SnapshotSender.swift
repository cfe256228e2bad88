// The leader's side of a snapshot: streams the pieces of a group.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport
import WireProtocol

/// Streams one group to one follower, a few chunks ahead of its acknowledgements. Chunks not yet
/// acknowledged are kept and repeated, so a broken connection costs no restart. Gives up when the
/// follower is silent for `silenceMax`. Its pace follows how long requests take on both nodes.
final class SnapshotSender {
    static let window = 4
    static let silenceMax = Nanoseconds.seconds(20)
    static let repeatAfter = Nanoseconds.seconds(1)
    /// For reading one chunk.
    private static let readingMax = Nanoseconds(NodeServer.engineShare.count / UInt64(window))

    let snapshot: UInt64
    let target: ReplicaID
    private unowned let replica: GroupReplica
    private let reader: SnapshotReader
    /// `Backlog.appliedBytes` when the last chunk was read.
    private var appliedBytes: Int
    private var unacknowledged: [SnapshotChunk] = []
    private var nextSequence: UInt32 = 0
    private var isRead = false
    private var lastHeard: Instant
    private var timer: LoopTimer?
    private var pace: CopyPace
    /// No chunk is read before.
    private var notBefore = Instant.origin
    private var pause: LoopTimer?
    /// Of the follower's node, as it said last.
    private var strainThere: UInt32 = 0
    private(set) var sentBytes = 0

    init(replica: GroupReplica, target: ReplicaID) throws(DatabaseError) {
        self.replica = replica
        self.target = target
        var bounds = SnapshotReader.Bounds()
        bounds.loggedBytesMax = min(bounds.loggedBytesMax, replica.node.tuning.retainedBytesMax)
        reader = try SnapshotReader(replica.store, bounds)
        appliedBytes = replica.backlog.appliedBytes
        snapshot = replica.node.random.next()
        pace = CopyPace(ofGroup: replica.node.settings.copyBytesPerSecond)
        lastHeard = replica.node.now
        timer = replica.node.loop.schedule(
            after: Self.repeatAfter, repeating: Self.repeatAfter
        ) { [unowned self] in repeatOrGiveUp() }
    }

    deinit { cancel() }

    /// The snapshot has everything up to here, or will have more.
    var position: LogPosition { reader.contents.state.applied }
    var progressBytes: Int { reader.progressBytes }

    func cancel() {
        timer?.cancel()
        pause?.cancel()
    }

    /// The bound of its pace has changed.
    func follow(bytesPerSecond: UInt64) { pace = CopyPace(ofGroup: bytesPerSecond) }

    /// Reads and sends until the window is full or the pace wants a pause.
    func pump() {
        while !isRead, unacknowledged.count < Self.window {
            let now = replica.node.now
            guard now >= notBefore else { return pauseUntil(notBefore, now) }
            do throws(DatabaseError) {
                let (chunk, pacedBytes) = try readChunk(until: now + Self.readingMax)
                pace.observe(strain: max(strainThere, replica.node.times.strain), now: now)
                if !pace.isSlowest { replica.node.times.noteDisturbance(at: now) }
                let duration = pace.duration(bytes: UInt64(pacedBytes))
                // Timers come late: what is missed of one chunk is caught up on with the next.
                notBefore = max(notBefore + duration, now)
                unacknowledged.append(chunk)
                send(chunk)
            } catch {
                replica.snapshotEnded(self, failure: error.message)
                replica.disk.report(error)
                return
            }
        }
    }

    private func pauseUntil(_ end: Instant, _ now: Instant) {
        guard pause == nil else { return }
        pause = replica.node.loop.schedule(after: end - now) { [unowned self] in
            pause = nil
            pump()
        }
    }

    func receive(_ ack: SnapshotAck) {
        lastHeard = replica.node.now
        strainThere = ack.strain
        guard !ack.isRefused else {
            replica.snapshotEnded(
                self, failure: "the follower has restarted, dropped it or needs none")
            return
        }
        reader.learn(mayAdvance: ack.mayAdvance)
        replica.step(.snapshotAdvanced(to: target, index: position.index))
        unacknowledged.removeAll { $0.sequence < ack.next }
        if isRead, unacknowledged.isEmpty {
            replica.snapshotEnded(self, failure: nil)
        } else {
            pump()
        }
    }

    private func readChunk(
        until end: Instant
    ) throws(DatabaseError) -> (SnapshotChunk, pacedBytes: Int) {
        let node = replica.node
        reader.didLog(bytes: replica.backlog.appliedBytes - appliedBytes)
        appliedBytes = replica.backlog.appliedBytes
        let (piece, pacedBytes) = try reader.read(bytesMax: Int(pace.chunkBytes)) { node.now > end }
        isRead = piece.isLast
        let bytes = piece.byteCount
        sentBytes += bytes
        node.metrics.snapshotBytesSent.increment(by: UInt64(bytes))
        defer { nextSequence += 1 }
        let chunk = SnapshotChunk(
            group: replica.group, from: replica.id, to: target, term: replica.core.term,
            snapshot: snapshot, sequence: nextSequence, position: position,
            floor: reader.contents.state.floor, piece: piece)
        return (chunk, pacedBytes)
    }

    private func send(_ chunk: SnapshotChunk) {
        guard let node = replica.nodeOf(target) else { return }
        replica.node.peers.send(.snapshotChunk, to: node) { chunk.encode(into: &$0) }
    }

    private func repeatOrGiveUp() {
        if replica.node.now - lastHeard > Self.silenceMax {
            replica.snapshotEnded(self, failure: "the follower does not answer")
        } else if reader.isSettled, !isRead, position.index < replica.core.compacted.index {
            replica.snapshotEnded(self, failure: "the follower is slower than the writes")
        } else if replica.node.now - lastHeard >= Self.repeatAfter {
            for chunk in unacknowledged { send(chunk) }
        }
    }
}

extension GroupReplica {
    func startSnapshot(to target: ReplicaID) {
        guard snapshotSenders[target] == nil else { return }
        do throws(DatabaseError) {
            let sender = try SnapshotSender(replica: self, target: target)
            snapshotSenders[target] = sender
            node.log.notice(
                "sending a snapshot",
                [
                    LogField("group", group), LogField("to", target),
                    LogField("index", sender.position.index),
                ])
            sender.pump()
        } catch {
            disk.report(error)
            // The core asks for another one after the next heartbeat.
            step(.snapshotSent(to: target, position: store.state.applied, succeeded: false))
        }
    }

    func snapshotEnded(_ sender: SnapshotSender, failure: String?) {
        let succeeded = failure == nil
        guard snapshotSenders[sender.target] === sender else { return }
        snapshotSenders[sender.target] = nil
        sender.cancel()
        (succeeded ? node.metrics.snapshotsSent : node.metrics.snapshotsNotSent).increment()
        node.log.notice(
            succeeded ? "snapshot received" : "snapshot not received",
            [
                LogField("group", group), LogField("to", sender.target),
                LogField("bytes", sender.sentBytes),
            ] + (failure.map { [LogField("reason", $0)] } ?? []), event: .snapshotSent)
        step(
            .snapshotSent(to: sender.target, position: sender.position, succeeded: succeeded))
    }
}
