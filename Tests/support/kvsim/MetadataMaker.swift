// kvsim metadata: the metadata of a large cluster on disk, for measuring what real processes do with it.

import BuildInfo
import ControllerCore
import FleetCore
import Glibc
import KVBase
import MetadataBackup
import MetadataCore
import MetadataStore
import ObjectStore
import ReplicatedLog
import ReplicationCore
import ShardCore
import WireProtocol

/// Lets the real controller make a cluster of simulated nodes, then writes what it stored: as the data
/// directory of a first controller, as a backup, and what each node would answer who asks for its holdings.
struct MetadataMaker {
    private let shape: FleetShape
    private var into: String?
    private var peers: [(name: String, address: String)] = []
    private var backup: String?
    private var holdings: String?

    init(_ words: ArraySlice<String>) {
        var rest = words
        var left: [String] = []
        while let word = rest.popFirst() {
            func value() -> String {
                guard let next = rest.popFirst() else { refuse("\(word) needs a value") }
                return next
            }
            switch word {
            case "--into": into = value()
            case "--backup": backup = value()
            case "--holdings": holdings = value()
            case "--peers":
                for text in value().split(separator: ",") {
                    let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
                    guard parts.count == 2, parts[1].contains(":") else {
                        refuse("--peers is a list of NAME=HOST:PORT, not '\(text)'")
                    }
                    peers.append((parts[0], parts[1]))
                }
            default: left.append(word)
            }
        }
        shape = FleetShape(left[...])
        if into == nil, backup == nil, holdings == nil {
            refuse("metadata needs --into, --backup or --holdings")
        }
        if into != nil, peers.isEmpty { refuse("--into needs --peers") }
    }

    func run() {
        let fleet = shape.build()
        // Without the lease of the controller that made them: it has ended.
        let records = fleet.snapshot.records.filter { $0.lease == .none }
        row("records", "\(records.count), \(fleet.controller.shards.count) shards")
        do throws(DatabaseError) {
            if let into { try found(into, records, fleet) }
            if let backup { try write(backup, records, fleet) }
            if let holdings { try send(holdings, fleet) }
        } catch {
            fail(error.description)
        }
    }

    private func found(
        _ directory: String, _ records: [MetadataRecord], _ fleet: SimulatedFleet
    ) throws(DatabaseError) {
        let state = RevisionedState(
            revision: fleet.snapshot.revision, records: records, leases: [], leaseHighest: .none,
            now: .origin)
        var image = MetadataImage(
            founder: peers[0].name, address: peers[0].address, state: state)
        for peer in peers.dropFirst() {
            _ = try image.admit(name: peer.name, address: peer.address)
        }
        if mkdir(directory, 0o755) != 0, errno != EEXIST { fail("cannot make \(directory)") }
        let files = try MetadataRaftFiles(directory: directory + "/quorum")
        guard try files.identity() == nil else { fail("\(directory) holds metadata already") }
        let mark = FormatVersionMarker(
            formatVersion: fleet.controller.formatVersion.rawValue, version: BuildInfo.version)
        try files.create(
            MetadataRaftIdentity(
                cluster: fleet.controller.cluster, replica: ReplicaID(1), name: peers[0].name,
                mark: mark),
            image: image)
        row("a controller's data", directory)
    }

    private func write(
        _ directory: String, _ records: [MetadataRecord], _ fleet: SimulatedFleet
    ) throws(DatabaseError) {
        let archive = BackupArchive(DirectoryStore(path: directory))
        let bytes = try archive.store(
            BackupObject(
                name: BackupName(
                    snapshotAt: fleet.snapshot.revision, at: UInt64(time(nil)) * 1_000),
                cluster: fleet.controller.cluster, contents: .snapshot(records)))
        row("a backup", "\(directory), \(mebibytes(bytes))")
    }

    /// One file per node with its replicas: `PORT`, the frames that answer a tool's hello and its
    /// request for the holdings.
    private func send(_ directory: String, _ fleet: SimulatedFleet) throws(DatabaseError) {
        if mkdir(directory, 0o755) != 0, errno != EEXIST { fail("cannot make \(directory)") }
        let controller = fleet.controller
        var shardsOf: [GroupID: [ShardInventory]] = [:]
        for shard in controller.shards.elements {
            guard let table = controller.tables[shard.table] else { continue }
            shardsOf[shard.group, default: []].append(
                ShardInventory(shard: shard, partitioning: table.partitioning, ownership: .owned))
        }
        let records = controller.nodes.elements.map(\.record)
        var model = fleet.model
        var bytes = 0
        for (index, node) in fleet.nodes.enumerated() {
            guard let record = controller.nodes[node.id]?.record else { continue }
            var writer = ByteWriter()
            Hello(
                role: .node, cluster: controller.cluster, node: node.id, name: node.name,
                formatVersions: .supported(from: controller.formatVersion)
            )
            .append(to: &writer)
            let head = NodeInventory(
                cluster: controller.cluster, node: record, controllerTerm: controller.term,
                isControlled: false, mapRevision: controller.mapRevision, nodes: records,
                tables: controller.tables.elements.map { $0 },
                groups: controller.groups.elements.map(\.record))
            Frame.append(.inventory, to: &writer) { head.encodeHead(into: &$0) }
            for report in model.heartbeat(of: index).replicas {
                guard let group = controller.groups[report.group]?.record,
                    let own = group.placements.first(where: { $0.replica == report.replica })
                else { continue }
                let inventory = ReplicaInventory(
                    group: group.id, replica: report.replica, engine: group.engine, disk: own.disk,
                    isServing: report.role == .leader, term: report.term, applied: report.applied,
                    voters: group.placements, learners: [], shards: shardsOf[group.id] ?? [])
                Frame.append(.inventory, to: &writer) { inventory.encode(into: &$0) }
            }
            Frame.append(.inventory, to: &writer) { _ in }
            let port = String(record.rpcAddress.split(separator: ":").last ?? "")
            bytes += writer.count
            try DurableFile.replace(
                directory + "/" + port, with: writer.take(), bytesMax: .max)
        }
        row("what nodes hold", "\(directory), \(mebibytes(bytes))")
    }
}
