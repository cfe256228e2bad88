// Sends and installs snapshots of the metadata, for members that lag too far behind for the log.

import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import Metrics
import ReplicationCore
import SystemdSupport
import Threads
import WireProtocol

extension MetadataRaftNode {
    /// How long snapshots from the leader are refused after one could not be written for lack of resources.
    private static let shortagePause = Nanoseconds.seconds(10)

    func sendImage(to target: ReplicaID) {
        guard let identity, let image = replica?.image, !encoding.contains(target),
            !senders.contains(where: { $0.target == target })
        else { return }
        let position = image.position
        encoding.insert(target)
        jobs.run("meta-encode") { () throws(DatabaseError) in
            MetadataRaftFiles.encode(image)
        } _: { [unowned self] result in
            encoding.remove(target)
            guard case .success(let bytes) = result else {
                return sent(to: target, position, false)
            }
            let sender = MetadataSnapshotSender(
                from: identity.replica, to: target, position: position, bytes: bytes,
                snapshot: Host.randomSeed(), now: loop.now)
            senders.append(sender)
            log.notice(
                "sending a metadata snapshot",
                [LogField("to", target), LogField("bytes", bytes.count)])
            if let link = links[target], link.isIntroduced {
                sender.sendChunks(link)
            } else {
                end(sender, false)
            }
        }
    }

    func receive(_ chunk: MetadataChunk, from sender: ReplicaID) throws(DatabaseError) {
        guard chunk.sender == sender, chunk.total <= MetadataChunk.snapshotBytesMax else {
            throw DatabaseError(.malformed, "rejected a metadata snapshot")
        }
        guard !isInstalling else { return }
        if receiver == nil || receiver?.snapshot != chunk.snapshot {
            guard chunk.offset == 0 else { return }
            receiver = MetadataSnapshotReceiver(chunk)
        }
        guard let next = receiver?.append(chunk), let identity else { return }
        let ack = MetadataChunkAck(
            receiver: identity.replica, snapshot: chunk.snapshot, next: next)
        links[sender]?.send(.snapshotAck) { ack.encode(into: &$0) }
        guard let whole = receiver, whole.isComplete else { return }
        receiver = nil
        install(whole)
    }

    private func install(_ whole: MetadataSnapshotReceiver) {
        isInstalling = true
        let bytes = whole.bytes
        let now = loop.now
        let files = files
        let applied = replica?.image.position.index ?? .none
        jobs.run("meta-install") { () throws(DatabaseError) -> MetadataImage in
            let image = try MetadataRaftFiles.decode(bytes, now: now)
            // An older snapshot must not replace a newer file.
            if image.position.index > applied {
                _ = try files.write(encoded: bytes, index: image.position.index)
            }
            return image
        } _: { [unowned self] result in
            isInstalling = false
            switch result {
            case .success(let image):
                metrics.snapshotBytes.set(Int64(bytes.count))
                bytesSinceSnapshot = 0
                store?.handle(.installed(image, from: whole.sender))
            case .failure(let error) where error.code == .malformed:
                log.error(
                    "a metadata snapshot cannot be read", [LogField("reason", error.message)])
            // The leader sends the whole snapshot again as long as this controller lacks it.
            case .failure(let error) where error.fault?.isTransient == true:
                log.warning(
                    "cannot write a metadata snapshot; will retry",
                    [LogField("reason", error.message)])
                isInstalling = true
                loop.schedule(after: Self.shortagePause) { [unowned self] in isInstalling = false }
            case .failure(let error): store?.fail(error)
            }
        }
    }

    func receive(_ ack: MetadataChunkAck, from replica: ReplicaID) {
        guard ack.receiver == replica,
            let sender = senders.first(where: {
                $0.target == replica && $0.snapshot == ack.snapshot
            })
        else { return }
        sender.receive(ack, now: loop.now)
        if sender.isDone {
            end(sender, true)
        } else if let link = links[replica] {
            sender.sendChunks(link)
        }
    }

    func end(_ sender: MetadataSnapshotSender, _ succeeded: Bool) {
        guard senders.contains(where: { $0 === sender }) else { return }
        senders.removeAll { $0 === sender }
        sent(to: sender.target, sender.position, succeeded)
    }

    private func sent(to target: ReplicaID, _ position: LogPosition, _ succeeded: Bool) {
        store?.handle(
            .replication(.snapshotSent(to: target, position: position, succeeded: succeeded)))
    }
}
