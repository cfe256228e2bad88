import Cryptography
import EtcdMetadata
import FoundationEssentials
import Glibc
import KVBase
import MetadataCore
import MetadataRecovery
import MetadataStore
import OperatorClient
import SecurityCore
import SecurityFiles

/// The destination of restored metadata: a controller's data directory, or etcd.
struct RestoreTarget {
    /// The etcd to write to, or nil if the destination is `directory`.
    private let etcd: (transfer: EtcdTransfer, prefix: String)?
    private(set) var directory: String
    private(set) var name: String
    private(set) var peers: [(name: String, address: String)]
    /// The RPC addresses of the nodes to query.
    private(set) var nodes: [String]
    /// The playground's controllers that are not the restore's destination. They must hold no metadata, or one could
    /// become active.
    private var others: [(name: String, data: String)] = []
    private var playgroundIdentity: String?
    /// The directory with a playground's copy of the CA root secret, which kvctl gives to controllers that it starts.
    private var rootSecretCopy: String?

    init(_ invocation: Invocation) throws(Failure) {
        nodes = invocation.list("nodes")
        (directory, name, peers) = ("", "", [])
        if invocation.string("metadata") == "etcd" {
            let settings = try EtcdFlags.settings(invocation)
            let transfer = try failing(library: EtcdTransfer(settings))
            etcd = (transfer, settings.prefix)
        } else {
            etcd = nil
        }
        if let playground = invocation.string("dir") {
            let playgroundDirectory = try PlaygroundDirectory(playground)
            guard let state = try playgroundDirectory.state() else {
                throw Failure(.refused, "there is no playground in \(playground)")
            }
            let daemons = playgroundDirectory.daemons(state)
            peers = daemons.filter { $0.kind == .controller }.map { ($0.name, $0.address) }
            nodes += daemons.filter { $0.kind == .node }.map(\.address)
            guard let first = daemons.first(where: { $0.kind == .controller }) else {
                throw Failure(.refused, "the playground in \(playground) has no controller")
            }
            playgroundIdentity = playgroundDirectory.publicFile(state).identity
            rootSecretCopy = playgroundDirectory.rootSecretDirectory
            directory = first.data[0]
            name = first.name
            others = daemons.filter { $0.kind == .controller }.map { ($0.name, $0.data[0]) }
            if let etcd {
                directory = "\(etcd.prefix) in etcd"
            } else {
                others.removeFirst()
            }
            return
        }
        if let etcd {
            directory = "\(etcd.prefix) in etcd"
            return
        }
        guard let directory = invocation.string("into"), let name = invocation.string("name"),
            let list = invocation.string("peers")
        else { throw invocation.usage("--into, --name and --peers are needed, or --dir") }
        self.directory = directory
        self.name = name
        peers = []
        for text in list.split(separator: ",") {
            let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
            guard parts.count == 2, parts[1].contains(":") else {
                throw invocation.usage("--peers must be a list of NAME=HOST:PORT, not '\(text)'")
            }
            peers.append((parts[0], parts[1]))
        }
        try invocation.require(
            peers.contains(where: { $0.name == name }), "--peers does not include \(name)")
    }

    private var quorum: String { directory + "/quorum" }

    /// Returns the client certificate for querying the nodes: the one that the operator or the playground supplies, or
    /// else the target controller's. Returns nil if there is none.
    func identity(_ invocation: Invocation) throws(Failure) -> ClientIdentity? {
        if let directory = ClusterAddress.identity(invocation) ?? playgroundIdentity {
            return try ClusterAddress.clientIdentity(in: directory)
        }
        guard etcd == nil else { return nil }
        do throws(ClientError) { return try ClientIdentity(directory: security) } catch {
            // Nodes respond anyway if the cluster does not require authentication.
            if FileManager.default.fileExists(atPath: security) {
                Terminal.say("kvctl: querying the nodes without authentication: \(error.message)")
            }
            return nil
        }
    }

    private var security: String { directory + "/security" }

    /// Returns a warning if the target lacks the CA root secret, and so cannot issue certificates.
    func missingRootSecret(of state: SecurityState?) -> String? {
        // An external CA has no root secret.
        guard etcd == nil, let signing = state?.signing, signing.number > 0 else { return nil }
        let isKnown = [security, rootSecretCopy].compactMap(\.self).contains { path in
            let rootSecret = try? SecurityDirectory([path]).read().content.rootSecret
            return rootSecret.flatMap { RootSecret.signer(for: signing, rootSecret: $0) } != nil
        }
        guard !isKnown else { return nil }
        return
            "\(security)/seal does not hold this cluster's CA root secret: put it there "
            + "before the controller starts, or replace the secret afterwards (kvctl certs "
            + "rotate --new-root-secret)"
    }

    /// Returns the error that forbids writing the metadata, or nil if it may be written. It is forbidden if the
    /// destination already holds metadata, if root would write to a directory of another user, or if another playground
    /// controller still holds metadata and could become active.
    func refusal() throws(Failure) -> Failure? {
        let occupied = others.filter { Self.metadata(in: $0.data) != nil }
        guard occupied.isEmpty else {
            let names = occupied.map(\.name).joined(separator: ", ")
            let directories = occupied.map(\.data).joined(separator: ", ")
            return Failure(
                .refused,
                "\(names): metadata in \(directories) could make a second controller active; stop all "
                    + "controllers, move these directories away and keep them")
        }
        if let etcd {
            switch try failing(library: etcd.transfer.inspect()) {
            // An interrupted attempt leaves `incoming`, which is rechecked before it is replaced.
            case .nothing, .incoming: return nil
            case .metadata, .moved:
                return Failure(
                    .refused,
                    "there is metadata under the prefix \(etcd.prefix) in etcd already: "
                        + "choose another --etcd-prefix; delete it only if no cluster uses it "
                        + "and you have a snapshot of etcd (\(etcd.transfer.deleteCommand))")
            }
        }
        if let old = Self.metadata(in: directory) {
            return Failure(
                .refused,
                "\(old) exists: \(directory) holds metadata already; move it away first and keep it"
            )
        }
        return DirectoryOwnership(directory).refusal.map { Failure(.refused, $0) }
    }

    /// Returns the path of the metadata replica's identity file in the controller data directory `directory`, or nil if
    /// it holds no metadata.
    private static func metadata(in directory: String) -> String? {
        let path = directory + "/quorum/identity"
        return FileManager.default.fileExists(atPath: path) ? path : nil
    }

    /// Writes the recovered metadata to etcd, or to the data directory as the first member of a new metadata group.
    /// There the identity file is written last, so that a crash leaves a directory that counts as empty. `clock` is the
    /// current time in Unix milliseconds.
    func write(_ recovered: RecoveredMetadata, clock: UInt64) throws(Failure) {
        if let refusal = try refusal() { throw refusal }
        let state = RevisionedState(
            revision: recovered.revision, records: recovered.records, leases: [],
            leaseHighest: .none, now: .origin)
        if let etcd {
            try failing(
                library: etcd.transfer.stage(state, id: clock, cluster: recovered.cluster) {
                    ProgressLine.show(
                        "writing to \(directory): \($0) of \(state.records.count) records")
                })
            return try failing(library: etcd.transfer.complete(id: clock))
        }
        try LocalFiles.createDirectory(directory)
        // A new replica ID keeps survivors of the lost group from passing as members of this one.
        let replica = ReplicaID(UInt32(truncatingIfNeeded: clock / 1_000))
        // The initializer has checked that the peers include this controller.
        guard let own = peers.first(where: { $0.name == name }) else { return }
        do throws(DatabaseError) {
            var image = MetadataImage(
                founder: name, address: own.address, state: state, replica: replica)
            for peer in peers where peer.name != name {
                _ = try image.admit(name: peer.name, address: peer.address)
            }
            // Any record of a migration describes the lost metadata.
            try MoveFiles(data: directory).forget()
            let files = try MetadataRaftFiles(directory: quorum)
            guard try files.identity() == nil else {
                throw DatabaseError(.refused, "\(quorum) belongs to a controller already")
            }
            try files.create(
                MetadataRaftIdentity(cluster: recovered.cluster, replica: replica, name: name),
                image: image)
        } catch {
            throw Failure(library: error)
        }
        if owner(of: quorum) != owner(of: directory) {
            Terminal.say(
                "kvctl: \(quorum) belongs to another user than \(directory), so the controller may be "
                    + "unable to read it: chown -R --reference \(Shell.quote(directory)) -- \(Shell.quote(quorum))"
            )
        }
    }

    private func owner(of path: String) -> uid_t? {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_uid : nil
    }
}
