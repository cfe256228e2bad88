import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import RPC
import ReplicationCore
import SystemdSupport
import WireProtocol
import WitnessStore

/// Exchanges `WitnessStatement`s with the nodes and the other controllers, also on a standby. If this controller's
/// disk was rolled back, its replica of the metadata stays out of elections until it has caught up.
final class ControllerWitness {
    private let core: CoreDriver
    private let sessions: SessionTable
    private let metadataRaft: MetadataRaftNode?
    private let log: ComponentLog
    private let file: WitnessFile
    /// What the last statement to everyone said.
    private var sent: (own: [WitnessStatement.Sighting], metadata: MetadataVersion) = ([], .unknown)

    /// Reads the witness file, blocking.
    init(
        directory: String, core: CoreDriver, sessions: SessionTable,
        metadataRaft: MetadataRaftNode?, log: ComponentLog
    ) {
        (self.core, self.sessions, self.metadataRaft, self.log) = (
            core, sessions, metadataRaft, log
        )
        file = WitnessFile(directory: directory, loop: core.loop)
        if let error = file.readError {
            log.warning("cannot read the witness file", [LogField("reason", error.message)])
        }
        metadataRaft?.onIntroduction = { [unowned self] in sendStatement(on: $0) }
    }

    /// Call it once the metadata backend has started, before it writes.
    func start() {
        observeLog()
        let own = metadataRaft?.identity?.replica
        if file.witness.memory.replicas.contains(where: { $0.replica == own }) {
            metadataRaft?.store?.handle(.replication(.rolledBack))
        }
    }

    private var metadata: MetadataVersion { core.controller?.announcedVersion ?? .unknown }

    // MARK: Statements

    func sendStatement(to session: ControllerSession) {
        guard let peer = session.connection.peer?.witness, case .node = peer else { return }
        observeLog()
        let statement = file.witness.statement(to: peer, metadata: metadata)
        session.connection.send(.witness) { statement.encode(into: &$0) }
    }

    private func sendStatement(on link: MetadataRaftLink) {
        guard let peer = link.peer?.witness else { return }
        observeLog()
        let statement = file.witness.statement(to: peer, metadata: .unknown)
        link.send(.witness) { statement.encode(into: &$0) }
    }

    /// Sends a statement to everyone if the log or the metadata has advanced. Call it at every tick.
    func announce() {
        observeLog()
        let current = (own: file.witness.own, metadata: metadata)
        guard exchange(&sent, with: current) != current else { return }
        for session in sessions.values where !session.connection.isCongested {
            sendStatement(to: session)
        }
        for link in metadataRaft?.links.links ?? [] { sendStatement(on: link) }
    }

    func receive(_ statement: WitnessStatement, on session: ControllerSession) {
        session.seenMetadata = statement.metadata
        guard let sender = session.connection.peer, let peer = sender.witness else { return }
        observeLog()
        guard !file.witness.receive(statement, from: peer).isEmpty else { return }
        log.error(
            "the disk was rolled back to an older state", [LogField("witness", sender.name)])
        metadataRaft?.store?.handle(.replication(.rolledBack))
        recordReplica()
        do throws(DatabaseError) { try file.saveNow() } catch {
            log.warning("cannot write the witness file", [LogField("reason", error.message)])
        }
    }

    private func observeLog() {
        file.witness.observe(metadataRaft?.replicated.map { [$0.mark] } ?? [])
    }

    // MARK: Storing

    /// Stores what has changed, in the background. Call it every `WitnessFile.saveInterval`.
    func save() {
        recordReplica()
        file.save()
    }

    func close() { file.close() }

    private func recordReplica() {
        guard let replica = metadataRaft?.replica else { return }
        file.witness.memory.replicas =
            replica.core.isRolledBack
            ? [Witness.ReplicaRecord(replica.id, .rolledBack, committed: LogPosition())] : []
    }
}
