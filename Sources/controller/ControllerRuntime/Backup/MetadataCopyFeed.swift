import ControllerCore
import EventLoop
import KVBase
import MetadataBackup
import MetadataCore
import RPC
import ShardCore
import SystemdSupport
import Threads
import WireProtocol

/// Makes copies of the metadata on another thread while this controller is active, and sends them to a few nodes.
final class MetadataCopyFeed {
    /// The sending of one copy to one node. It goes on when a newer copy is made, so that a slow link completes some.
    private struct Transfer {
        let session: ConnectionID
        let copy: MetadataCopy
        var offset = 0

        var isDone: Bool { offset >= copy.object.count }
    }

    /// The state of one controller term.
    private struct Feed {
        let term: Term
        /// The revision up to which `schedule` knows the changes.
        var revision: Revision
        var schedule = MetadataCopySchedule()
        var newest: MetadataCopy?
        var transfers: [Transfer] = []
        /// When the nodes that get copies are next chosen.
        var chooseAt = Instant.origin
    }

    private static let choiceInterval = Nanoseconds.milliseconds(500)

    private let core: CoreDriver
    private let sessions: SessionTable
    private let log: ComponentLog
    private let jobs: BackgroundJobs
    /// Nil unless this controller is active, at a format version with copies.
    private var feed: Feed?

    init(core: CoreDriver, sessions: SessionTable, log: ComponentLog) {
        (self.core, self.sessions, self.log) = (core, sessions, log)
        jobs = BackgroundJobs(core.loop)
    }

    func close() { jobs.close() }

    func tick() {
        guard let controller = core.controller, controller.isActive,
            controller.formatVersion >= .metadataCopies, let state = core.backend.state
        else {
            feed = nil
            return
        }
        let now = core.loop.now
        var current = Feed(term: controller.term, revision: state.revision)
        if let feed, feed.term == controller.term { current = feed }
        if state.revision > current.revision {
            if let events = try? state.events(prefix: [], from: current.revision.next()) {
                for change in events.lazy.flatMap(\.changes) {
                    current.schedule.didChange(change.key, now: now)
                }
            } else {
                current.schedule.didChange(nil, now: now)
            }
            current.revision = state.revision
        }
        if current.schedule.begin(now: now) {
            let header = MetadataCopy.Header(
                cluster: controller.cluster, term: controller.term, revision: state.revision,
                at: EventLoop.wallClockMillis())
            makeCopy(of: state, header)
        }
        if now >= current.chooseAt, let newest = current.newest {
            current.chooseAt = now + Self.choiceInterval
            current.transfers = transfers(of: newest, after: current.transfers)
        }
        for index in current.transfers.indices { sendPiece(&current.transfers[index]) }
        feed = current
    }

    private func makeCopy(of state: RevisionedState, _ header: MetadataCopy.Header) {
        let began = core.loop.now
        // In the simulator, the compressed size would vary with the scratch directory's name, and a seed would not repeat.
        let compresses = Host.virtual == nil
        jobs.run("metadata-copy") { () throws(DatabaseError) -> Bytes in
            let object = try BackupObject(
                name: BackupName(snapshotAt: header.revision, at: header.at),
                cluster: header.cluster, contents: .snapshot(state.range(prefix: []))
            ).encoded(compresses: compresses)
            guard object.count <= MetadataCopy.bytesMax else {
                throw DatabaseError(.tooLarge, "it has \(object.count) bytes after compression")
            }
            return object
        } _: { [unowned self] result in
            guard feed?.term == header.term else { return }
            let now = core.loop.now
            feed?.schedule.end(bytes: try? result.get().count, after: now - began, now: now)
            switch result {
            case .success(let object):
                feed?.newest = MetadataCopy(header: header, object: object)
                feed?.chooseAt = now
            case .failure(let error):
                log.warning(
                    "cannot copy the metadata to the nodes", [LogField("reason", error.message)])
            }
        }
    }

    /// Chooses the nodes that get copies, and returns the transfer to each. A node that reconnects gets the copy again,
    /// since it may not have stored it.
    private func transfers(of newest: MetadataCopy, after former: [Transfer]) -> [Transfer] {
        let now = core.loop.now
        // A node follows the map only once its registration is accepted.
        let nodes = sessions.values.compactMap { session in
            session.followsMap && !session.isSilent(now: now)
                ? session.registration.map { (id: session.id, name: $0.name, zone: $0.zone) } : nil
        }
        return MetadataCopySchedule.holders(among: nodes.map { ($0.name, $0.zone) }).map { index in
            former.first {
                $0.session == nodes[index].id && (!$0.isDone || $0.copy.header == newest.header)
            } ?? Transfer(session: nodes[index].id, copy: newest)
        }
    }

    private func sendPiece(_ transfer: inout Transfer) {
        guard !transfer.isDone, let connection = sessions[transfer.session]?.connection,
            connection.pendingBytes < MetadataCopy.pieceBytes
        else { return }
        let (copy, offset) = (transfer.copy, transfer.offset)
        connection.send(.metadataCopy) { copy.encodePiece(at: offset, into: &$0) }
        transfer.offset += MetadataCopy.pieceBytes
    }
}
