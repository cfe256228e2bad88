import EventLoop
import Glibc
import KVBase
import NodeCore
import ReplicatedLog
import ReplicationCore
import ShardCore
import SystemdSupport
import WireProtocol
import WitnessStore

/// Exchanges `WitnessStatement`s with the other daemons, and acts on a rollback of one of this node's disks.
///
/// A Raft replica stays out of elections until it has caught up. A replica of a quorum table stops and is replaced,
/// since no leader would resend its writes, and it may hold records whose tombstones are purged elsewhere.
final class NodeWitness {
    private let context: NodeContext
    private let replicas: GroupReplicas
    private let disks: [Disk]
    private let file: WitnessFile
    /// The replicas that this process has found on its disks, until a controller admits it.
    private var unwitnessed: Set<ReplicaID> = []
    private var isAdmitted = false
    /// The own logs as they were last sent to all peers, and to all controllers.
    private var sent:
        (peers: [WitnessStatement.Sighting], controllers: [WitnessStatement.Sighting]) =
            ([], [])

    /// Reads the witness file, blocking. Nothing may have been written to the logs yet.
    init(_ context: NodeContext, replicas: GroupReplicas, disks: [Disk]) {
        (self.context, self.replicas, self.disks) = (context, replicas, disks)
        file = WitnessFile(directory: disks[0].path, loop: context.loop)
        if let error = file.readError {
            context.log.warning("cannot read the witness file", [LogField("reason", error.message)])
        }
        observeLogs()
    }

    /// The newest metadata that this node has heard of.
    var metadata: MetadataVersion { file.witness.memory.metadata }

    // MARK: Starting

    /// Tells the recovered replicas what earlier processes knew about them. Call it before they receive messages.
    func start() {
        let records = Dictionary(file.witness.memory.replicas.map { ($0.replica, $0) }) { $1 }
        for replica in replicas.elements {
            unwitnessed.insert(replica.id)
            replica.step(.restarted)
            if !replica.isRaftGroup, access(Self.markerPath(replica), F_OK) == 0 {
                Self.stopOwner(replica)
            }
            guard let record = records[replica.id] else { continue }
            replica.step(.wasCommitted(record.committed))
            switch record.condition {
            case .sound: break
            case .rolledBack: replica.step(.rolledBack)
            case .diverged: replica.stopDiverged()
            }
        }
    }

    /// Lets the recovered replicas take part in elections. The controllers' statements precede an admission, and a
    /// peer's precedes its other messages.
    func didRegister() {
        isAdmitted = true
        guard !exchange(&unwitnessed, with: []).isEmpty else { return }
        for replica in replicas.elements { replica.step(.witnessed) }
    }

    /// Whether the replica waits for the controllers' statements. It then serves only after its election timeout.
    func awaitsController(_ replica: ReplicaID) -> Bool { unwitnessed.contains(replica) }

    // MARK: Statements

    func statement(to peer: Witness.Peer) -> WitnessStatement {
        var statement = file.witness.statement(to: peer, metadata: metadata)
        statement.own = reportedLogs()
        return statement
    }

    /// Returns the own logs, or none until a controller has admitted this process. It may be a clone, whose progress
    /// would make the original seem rolled back.
    private func reportedLogs() -> [WitnessStatement.Sighting] {
        observeLogs()
        return isAdmitted ? file.witness.own : []
    }

    func sendStatement(to node: NodeID) {
        guard let peer = context.peers.hello(of: node)?.witness else { return }
        let statement = statement(to: peer)
        context.peers.send(.witness, to: node) { statement.encode(into: &$0) }
    }

    /// Sends a statement to all peers if a log has advanced since they got the last one.
    func updatePeers() {
        let logs = reportedLogs()
        guard exchange(&sent.peers, with: logs) != logs else { return }
        for node in context.cluster.nodes { sendStatement(to: node.id) }
    }

    /// Returns whether a log has advanced since the last call, so that the controllers need a statement.
    func takeNewsForControllers() -> Bool {
        let logs = reportedLogs()
        return exchange(&sent.controllers, with: logs) != logs
    }

    /// Remembers the metadata of a controller that has admitted this node, and is thus of its cluster.
    func hear(_ announced: MetadataVersion) {
        file.witness.memory.metadata = max(metadata, announced)
    }

    func receive(_ statement: WitnessStatement, from sender: Hello) {
        guard let peer = sender.witness else { return }
        observeLogs()
        let logs = file.witness.receive(statement, from: peer)
        guard !logs.isEmpty else { return }
        for disk in disks where logs.contains(disk.log.mark.log) {
            didRollBack(disk, witness: sender.name)
        }
        saveNow()
        context.reportSoon()
    }

    private func observeLogs() { file.witness.observe(disks.map(\.log.mark)) }

    private func didRollBack(_ disk: Disk, witness: String) {
        context.log.error(
            "the disk was rolled back to an older state: its replicas will catch up from their peers",
            [LogField("path", disk.path), LogField("witness", witness)])
        for replica in replicas.on(disk) {
            if replica.isRaftGroup {
                replica.step(.rolledBack)
            } else if context.cluster.map.groups[replica.group]?.placements.count != 1 {
                Self.stopOwner(replica)
                Self.writeMarker(replica)
            }
        }
    }

    // MARK: Storing

    /// Stores what has changed, in the background. Call it every `WitnessFile.saveInterval`.
    func save() {
        recordReplicas()
        file.save()
    }

    /// Stores what has changed, blocking. After a failure, `save` repeats the write.
    func saveNow() {
        recordReplicas()
        do throws(DatabaseError) { try file.saveNow() } catch {
            context.log.warning(
                "cannot write the witness file", [LogField("reason", error.message)])
        }
    }

    func close() { file.close() }

    private func recordReplicas() {
        var records = replicas.elements.filter(\.isRaftGroup).map { replica in
            Witness.ReplicaRecord(
                replica.id,
                replica.raft.hasDiverged
                    ? .diverged : replica.core.isRolledBack ? .rolledBack : .sound,
                committed: replica.core.lastCommitted)
        }
        // A disk that could not be opened may return with its replicas.
        if disks.count < context.settings.dataDirectories.count {
            let running = Set(records.map(\.replica))
            records += file.witness.memory.replicas.filter { !running.contains($0.replica) }
        }
        file.witness.memory.replicas = records
    }

    // MARK: Replicas of quorum tables

    /// Durably writes the file that keeps a rolled-back owner stopped, and retries every 10 seconds on failure.
    private static func writeMarker(_ replica: GroupReplica) {
        do throws(DatabaseError) {
            try DurableFile.replace(markerPath(replica), with: [])
        } catch {
            replica.context.log.error(
                "cannot record that the disk was rolled back to an older state: do not restart"
                    + " this node until the replica is replaced",
                [LogField("group", replica.group), LogField("reason", error.message)])
            replica.context.loop.schedule(after: .seconds(10)) {
                if replica.services.replicas[replica.group] === replica { writeMarker(replica) }
            }
        }
    }

    static func didRemove(owner replica: GroupReplica) { unlink(markerPath(replica)) }

    private static func stopOwner(_ replica: GroupReplica) {
        guard !replica.isFailed else { return }
        replica.stop(
            because:
                "its disk was rolled back and lacks acknowledged writes. Only if no other"
                + " replica has them: remove \(markerPath(replica)) and restart the node to serve"
                + " the older data"
        )
    }

    private static func markerPath(_ replica: GroupReplica) -> String {
        "\(replica.disk.path)/rolled-back-\(replica.id)"
    }
}
