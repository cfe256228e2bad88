// Tries the backup destination as the daemons will use it. Nothing remains there afterwards.

import Cryptography
import DeployCore
import KVBase
import ObjectStore

struct BackupProbe: Sendable {
    /// The most test objects of other hosts that each host reads. Each host reads from its successors in a ring, which
    /// reveals any set of hosts that does not share the destination with the rest.
    private static let peersMax = 4
    /// The end of a test object's name. The daemons ignore such files.
    private static let suffix = ".partial"

    let topology: Topology
    let fleet: Fleet
    let reader: any BackupReader
    /// The contents of the topology file's S3 credentials, if it names any.
    let credentials: Bytes?

    /// Finds out whose backup the destination holds. If `writes` is true and the destination holds no other cluster's
    /// backup, each host also writes a test object and reads other hosts' objects. Returns nil if the topology has no
    /// backup.
    func run(owner: BackupObservations.Owner, writes: Bool = true) -> BackupObservations? {
        guard let destination = topology.backup.map({ BackupLocation($0.destination) }) else {
            return nil
        }
        var seen = BackupObservations(destination, owner: owner)
        seen.commands = topology.commands
        let hosts = BackupHosts(topology, fleet, at: destination, credentials: credentials)
        let contents = hosts.read { (stores) throws(DatabaseError) -> [BackupContents] in
            guard owner != .newCluster else {
                return try reader.allContents(of: destination, in: stores)
            }
            return try reader.contents(of: destination, in: stores).map { [$0] } ?? []
        }
        switch contents {
        case .success(let found): seen.contents = found
        case .failure(let failure):
            (seen.readFailure, seen.reader) = (failure.error.message, failure.host)
        case nil: break
        }
        if writes, seen.readFailure == nil, seen.foreign == nil {
            seen.attempts = exchangeObjects(hosts, at: destination)
        }
        return seen
    }

    private func exchangeObjects(_ hosts: BackupHosts, at destination: BackupLocation) -> [String:
        BackupAttempt]
    {
        let writers = hosts.members.filter(\.ability.canWrite)
        // The subdirectory can have other permissions than the destination.
        let hasData =
            destination.isDirectory
            && writers.contains {
                (try? $0.stores.open(destination).list(prefix: "data/")) == ["data/"]
            }
        let location = hasData ? destination.appending("data") : destination
        let stores = Dictionary(writers.map { ($0.name, $0.stores.open(location)) }) { $1 }
        let token = HexText.encode(SecureRandom.bytes(8))
        @Sendable func name(_ host: String) -> String {
            "\(HostStores.probePrefix)\(token)-\(host)\(Self.suffix)"
        }

        let writeFailures = onEach(stores) { (host, store) throws(DatabaseError) in
            try store.put(name(host), Bytes(name(host).utf8))
        }
        let ring = writers.map(\.name).filter { writeFailures[$0] == nil }
        let readFailures = fleet.map(ring) { session -> [String: String] in
            let start = ring.firstIndex(of: session.name) ?? 0
            var failures: [String: String] = [:]
            for peer in (ring[start...] + ring[..<start]).dropFirst().prefix(Self.peersMax) {
                do throws(DatabaseError) {
                    if try stores[session.name]?.get(name(peer)) != Bytes(name(peer).utf8) {
                        failures[peer] = "the object has other contents"
                    }
                } catch {
                    failures[peer] = error.message
                }
            }
            return failures
        }
        // A failed write may have left an empty object.
        let deleteFailures = onEach(stores) { (host, store) throws(DatabaseError) in
            try store.delete(name(host))
        }

        if let store = ring.first.flatMap({ stores[$0] }) { Self.deleteLeftovers(in: store) }

        var attempts: [String: BackupAttempt] = [:]
        for (host, _, ability) in writers {
            var attempt = BackupAttempt(userID: ability.userID ?? "")
            attempt.writeFailure = writeFailures[host]
            attempt.readFailures = (try? readFailures[host]?.get()) ?? [:]
            attempt.deleteFailure = deleteFailures[host]
            attempts[host] = attempt
        }
        return attempts
    }

    /// Deletes the objects of interrupted probes. The deployment lock keeps a second probe from running meanwhile.
    private static func deleteLeftovers(in store: any ObjectStore) {
        for name in (try? store.list(prefix: HostStores.probePrefix)) ?? []
        where name.hasSuffix(suffix) && !name.contains("/") {
            guard (try? store.delete(name)) != nil else { return }
        }
    }

    /// Runs `body` in parallel for each host and its store, and returns the error messages of the failed hosts by name.
    private func onEach(
        _ stores: [String: any ObjectStore],
        _ body: @escaping @Sendable (String, any ObjectStore) throws(DatabaseError) -> Void
    ) -> [String: String] {
        fleet.map(stores.keys.sorted()) { (session) throws(DeployError) in
            do throws(DatabaseError) {
                if let store = stores[session.name] { try body(session.name, store) }
            } catch {
                throw DeployError(.failed, error.message)
            }
        }.compactMapValues { if case .failure(let error) = $0 { error.message } else { nil } }
    }
}

extension BackupObservations.Owner {
    /// Determines whose backup the destination is expected to hold: the cluster `clusterID` if it is known, a new
    /// cluster if `facts` show that no controller has ever run, and otherwise an unknown cluster.
    init(clusterID: String?, _ topology: Topology, _ facts: [String: HostFacts]) {
        let hasRun = topology.daemons(.controller).contains { host, daemon in
            guard let facts = facts[host.name] else { return true }
            return facts.units[daemon.unit]?.isActive == true
                || daemon.disks.contains { facts.directories[$0]?.isEmpty == false }
        }
        self = clusterID.map { .cluster($0) } ?? (hasRun ? .unknown : .newCluster)
    }
}
