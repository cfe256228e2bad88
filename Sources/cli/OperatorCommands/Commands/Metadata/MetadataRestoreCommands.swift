// `metadata restore` and `metadata recover`: the data directory of a controller for a cluster that has
// lost all of its controllers. Nothing is changed on the nodes.

import AdminAPI
import BuildInfo
import ControllerCore
import Cryptography
import EtcdMetadata
import FoundationEssentials
import Glibc
import KVBase
import MetadataBackup
import MetadataCore
import MetadataStore
import OperatorClient
import ReplicationCore
import SecurityCore
import SecurityFiles

extension Command {
    private static let targetFlags: [Flag] =
        [
            .option(
                "into", "DIR",
                "the controller's data directory: its `data` setting; must hold no metadata"),
            .option("name", "NAME", "the controller's name"),
            .option(
                "peers", "NAME=HOST:PORT,...",
                "all controllers of the cluster, this one included; the others start with empty directories"
            ),
            .option(
                "nodes", "HOST:PORT,...",
                "RPC addresses of additional nodes to query"),
            .option(
                "metadata", "STORE", choices: ["embedded", "etcd"],
                "metadata backend: embedded (default), or etcd, which takes "
                    + "--etcd-endpoints instead of --into, --name and --peers"),
        ] + EtcdFlags.all + [
            .toggle("incomplete", "proceed even if the findings report missing data"),
            .toggle("dry-run", "show what would be restored without writing"),
        ]
    private static let targetDetails = """
        Stop all controllers and keep the nodes running. The members and shards that each group reports
        override older records. Then start the restored controller; never start an old controller with
        its old data. --dir targets the playground's first controller. --metadata etcd writes to etcd,
        under a prefix that holds no metadata.
        """
    private static let otherRestores = """

        If the nodes are lost too, use kvctl backup restore. For one table, use kvctl table restore.
        """

    static let restoreCommands: [Command] = [
        siteRestore,
        Command(
            path: ["metadata", "restore"],
            summary: "restore the metadata of lost controllers from a backup",
            details: targetDetails + otherRestores,
            flags: BackupSource.flags + [BackupSource.momentFlag] + targetFlags,
            examples: [
                "metadata restore --from /var/backups/rangekeeper --into /var/lib/rangekeeper/controller "
                    + "--name c1 --peers c1=10.0.0.1:7300 --dry-run",
                "metadata restore --from /backup --at 2026-03-01T12:00:00Z --dir /tmp/rk",
            ], run: { (invocation) throws(Failure) in try restore(invocation) }),
        Command(
            path: ["metadata", "recover"],
            summary: "rebuild lost metadata from the nodes, without a backup",
            details: targetDetails + """

                Not recovered: runtime settings, node weights, maintenance windows, held nodes, history,
                the operation list, and table names that no node has stored.
                """,
            flags: targetFlags,
            examples: [
                "metadata recover --nodes 10.0.0.11:7400 --into /var/lib/rangekeeper/controller --name c1 "
                    + "--peers c1=10.0.0.1:7300 --dry-run"
            ], run: { (invocation) throws(Failure) in try recover(invocation) }),
    ]

    /// The bare `restore` also restores a whole cluster, if it is given `--data`.
    static func addClusterRestore(to command: inout Command) {
        let data = Flag.toggle("data", "restore a lost cluster, like kvctl backup restore")
        command.flags += [data] + siteFlags
        command.strayArgumentHint = """
            to restore a table: kvctl table restore TABLE --at TIME --as NEW
            to restore the metadata of lost controllers: kvctl metadata restore --from LOCATION
            """
        command.run = { (invocation) throws(Failure) in
            guard !invocation.has("data") else { return try restoreCluster(invocation) }
            if let flag = siteFlags.first(where: { invocation.has($0.name) }) {
                throw invocation.usage("--\(flag.name) requires --data")
            }
            return try restore(invocation)
        }
    }

    private static func restore(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let source = try BackupSource(invocation) else {
            throw invocation.usage(
                "--from is missing; if there is no backup, use kvctl metadata recover")
        }
        let moment = try invocation.moment()
        let target = try RestoreTarget(invocation)
        RestoreProgress.show("reading \(source.place)")
        let (state, newest) = try failing { () throws(DatabaseError) in
            let state = try source.archive.state(at: moment, now: Clock.now) {
                RestoreProgress.show("reading \(source.place): \($0) of \($1) objects")
            }
            return (state, try source.archive.catalog().objects.last?.to ?? state.revision)
        }
        let addresses = try failing { () throws(DatabaseError) in
            try MetadataSummary.nodeAddresses(state.records)
        }
        return try rebuild(
            older: state.records, newest: newest, addresses: addresses,
            damaged: state.findings.map(\.text), doubt: state.doubt, target, invocation,
            origin: "revision \(state.revision) of \(Clock.text(Int(state.at))) in \(source.place)")
    }

    private static func recover(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let target = try RestoreTarget(invocation)
        // Above what a backup may hold that nobody looked at: the metadata can be backed up there again.
        let newest = Revision(UInt64(Date.now.timeIntervalSince1970))
        return try rebuild(
            older: [], newest: newest, addresses: [], damaged: [], doubt: nil, target, invocation,
            origin: "the nodes' records alone")
    }

    private static let lackOfProof =
        "the nodes require a certificate from the current CA. Put the controller's "
        + "old files back in its security directory, or the CA root secret (file seal) "
        + "and a node's current state file; see Runbooks/restore.md"

    private static func rebuild(
        older: [MetadataRecord], newest: Revision, addresses: [String], damaged: [String],
        doubt: String?, _ target: RestoreTarget, _ invocation: Invocation, origin: String
    ) throws(Failure) -> ExitCode {
        let asked = addresses + target.nodes
        guard !asked.isEmpty else {
            throw invocation.usage("no node addresses are known: pass some with --nodes")
        }
        let isDry = invocation.has("dry-run")
        let objection = try target.objection()
        if let objection, !isDry { throw objection }
        let census = NodeCensus.settled(
            asked, as: try target.identity(invocation), timeout: try invocation.requestTimeout())
        if census.lacksProof, census.holdings.isEmpty, older.isEmpty {
            throw Failure(.refused, "nothing is restored: \(lackOfProof)")
        }
        let clock = Clock.now
        RestoreProgress.show("rebuilding the metadata")
        var recovered = try failing { () throws(DatabaseError) in
            try MetadataRecovery.recover(
                older: older, revision: newest, holdings: census.holdings, clock: clock,
                origin: origin, request: request(invocation, target))
        }
        recovered.note(
            "damaged", damaged.map { $0 + "; this revision was rebuilt from other objects" })
        recovered.note("unsure", [doubt].compactMap(\.self))
        recovered.note("refused", [objection?.message].compactMap { $0 })
        if let lack = target.lack(of: recovered.security) {
            let isClosed = recovered.security?.mode == .require
            recovered.note(
                isClosed ? "incomplete" : "unsure",
                [
                    isClosed
                        ? lack + "; until then the cluster would accept unauthenticated connections"
                        : lack
                ])
            recovered.takePlainText()
        }
        let isRefused = recovered.findings.contains { $0.kind == "refused" }
        let isIncomplete = recovered.findings.contains { $0.kind == "incomplete" }
        let mayWrite = !isRefused && (!isIncomplete || invocation.has("incomplete"))
        let writes = mayWrite && !isDry
        if writes {
            RestoreProgress.show(
                "writing \(recovered.records.count) records to \(target.directory)")
            try target.write(recovered, clock: clock)
        }
        RestoreProgress.end()
        let document: JSONValue = [
            "origin": .string(origin), "nodes": census.json,
            "findings": .array(recovered.findings.map { JSONValue(encoding: $0) }),
            "cluster": .string(hex(recovered.cluster)),
            "revision": .unsigned(recovered.revision.rawValue),
            "controllerTerm": .unsigned(recovered.controllerTerm.rawValue),
            "groups": .integer(Int64(recovered.groups)),
            "unconfirmed": .array(
                recovered.unconfirmed.map { .integer(Int64($0.rawValue)) }),
            "tables": .integer(Int64(recovered.tables)),
            "shards": .integer(Int64(recovered.shards)),
            "moves": .integer(Int64(recovered.moves)), "written": .bool(writes),
            "into": .string(target.directory),
        ]
        print(document, invocation) { _, palette in
            RestoreReport.lines(
                recovered, census, origin: origin, into: target.directory, isWritten: writes,
                palette)
        }
        if mayWrite { return .ok }
        let reason =
            if census.lacksProof, census.holdings.isEmpty {
                lackOfProof
            } else if isRefused {
                "the problems listed above prevent a safe restore"
            } else if census.failures.isEmpty {
                "some data is missing, see above; fix it and retry, or use --incomplete"
            } else {
                "some data is missing, see above; start the unreachable nodes and retry, or use --incomplete"
            }
        Terminal.say("kvctl: nothing is restored: \(reason)")
        return .refused
    }
}

extension Command {
    /// For the audit log of what is restored: the command line as far as it decides about it.
    fileprivate static func request(
        _ invocation: Invocation, _ target: RestoreTarget
    ) -> MetadataRecovery.Request {
        var arguments: [String: JSONValue] = ["into": .string(target.directory)]
        for flag in ["from", "at", "nodes"] {
            if let value = invocation.string(flag) { arguments[flag] = .string(value) }
        }
        if invocation.has("incomplete") { arguments["incomplete"] = .bool(true) }
        // The audit log's verbs are `restore` and `recover`, with or without the noun.
        return MetadataRecovery.Request(
            caller: ClientHandshake.caller, verb: invocation.command.verb,
            arguments: JSONValue.object(arguments).encoded(pretty: false),
            version: BuildInfo.version, hash: SHA256.digest)
    }
}

/// Where the metadata is written: the directory of a controller that gets it, or etcd.
struct RestoreTarget {
    /// Nil: into the directory.
    private let etcd: (transfer: EtcdTransfer, prefix: String)?
    private(set) var directory: String
    private(set) var name: String
    private(set) var peers: [(name: String, address: String)]
    /// To be asked.
    private(set) var nodes: [String]
    /// The data directories of the playground's other controllers, which must not act on what they have.
    private var others: [(name: String, data: String)] = []
    private var playgroundIdentity: String?
    /// The playground's copy of the seal, from which its next start gives the controllers theirs.
    private var sealCopy: String?

    init(_ invocation: Invocation) throws(Failure) {
        nodes = (invocation.string("nodes") ?? "").split(separator: ",").map(String.init)
        (directory, name, peers) = ("", "", [])
        if invocation.string("metadata") == "etcd" {
            let settings = try EtcdFlags.settings(invocation)
            let transfer = try failing { () throws(DatabaseError) in try EtcdTransfer(settings) }
            etcd = (transfer, settings.prefix)
        } else {
            etcd = nil
        }
        if let playground = invocation.string("dir") {
            let place = try PlaygroundDirectory(playground)
            guard let state = try place.state() else {
                throw Failure(.refused, "there is no playground in \(playground)")
            }
            let daemons = place.daemons(state)
            peers = daemons.filter { $0.kind == .controller }.map { ($0.name, $0.address) }
            nodes += daemons.filter { $0.kind == .node }.map(\.address)
            guard let first = daemons.first(where: { $0.kind == .controller }) else {
                throw Failure(.refused, "the playground in \(playground) has no controller")
            }
            playgroundIdentity = place.publicFile(state).identity
            sealCopy = place.authority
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
        guard peers.contains(where: { $0.name == name }) else {
            throw invocation.usage("--peers does not include \(name)")
        }
    }

    private var quorum: String { directory + "/quorum" }

    /// Who asks the nodes: as told, or else the controller whose directory this is.
    func identity(_ invocation: Invocation) throws(Failure) -> ClientIdentity? {
        if let directory = ClusterAddress.identity(invocation) ?? playgroundIdentity {
            return try ClusterAddress.clientIdentity(in: directory)
        }
        guard etcd == nil else { return nil }
        do throws(ClientError) { return try ClientIdentity(directory: security) } catch {
            // A cluster that requires no proof answers all the same.
            if FileManager.default.fileExists(atPath: security) {
                Terminal.say("kvctl: querying the nodes without authentication: \(error.message)")
            }
            return nil
        }
    }

    private var security: String { directory + "/security" }

    /// What the controller lacks that goes on with the restored metadata; nil when it can give certificates.
    func lack(of state: SecurityState?) -> String? {
        // An authority of the operator's own has no seal.
        guard etcd == nil, let signing = state?.signing, signing.number > 0 else { return nil }
        let isKnown = [security, sealCopy].compactMap(\.self).contains { path in
            let seal = try? SecurityDirectory([path]).read().content.seal
            return seal.flatMap { RootSecret.signer(for: signing, seal: $0) } != nil
        }
        guard !isKnown else { return nil }
        return
            "\(security)/seal does not hold this cluster's CA root secret: put it there "
            + "before the controller starts, or replace the secret afterwards (kvctl certs "
            + "rotate --new-root-secret)"
    }

    /// Why nothing may be written there: it is another user's, it holds metadata, or the directory of
    /// another controller does, which would act on its own.
    func objection() throws(Failure) -> Failure? {
        let beside = others.filter { Self.metadata(in: $0.data) != nil }
        guard beside.isEmpty else {
            let names = beside.map(\.name).joined(separator: ", ")
            let places = beside.map(\.data).joined(separator: ", ")
            return Failure(
                .refused,
                "\(names): metadata in \(places) could make a second controller active; stop all "
                    + "controllers, move these directories away and keep them")
        }
        if let etcd {
            return try failing { () throws(DatabaseError) in
                switch try etcd.transfer.look() {
                // The latter of an attempt that was interrupted; looked at again before it is replaced.
                case .nothing, .incoming: return nil
                case .metadata, .moved:
                    return Failure(
                        .refused,
                        "there is metadata under the prefix \(etcd.prefix) in etcd already: "
                            + "choose another --etcd-prefix; delete it only if no cluster uses it "
                            + "and you have a snapshot of etcd (\(etcd.transfer.deleteCommand))")
                }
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

    /// The file or directory that makes a data directory one with metadata; nil when there is none.
    private static func metadata(in directory: String) -> String? {
        [directory + "/quorum/identity", directory + "/metadata"].first {
            FileManager.default.fileExists(atPath: $0)
        }
    }

    /// Makes the directory that of the first controller of a new group with these records. The identity
    /// comes last: a crash before leaves a directory that does not count.
    func write(_ recovered: RecoveredMetadata, clock: UInt64) throws(Failure) {
        if let objection = try objection() { throw objection }
        if let etcd {
            return try failing { () throws(DatabaseError) in
                let state = RevisionedState(
                    revision: recovered.revision, records: recovered.records, leases: [],
                    leaseHighest: .none, now: .origin)
                try etcd.transfer.bring(state, id: clock, cluster: recovered.cluster) {
                    RestoreProgress.show(
                        "writing to \(directory): \($0) of \(state.records.count) records")
                }
                try etcd.transfer.complete(id: clock)
            }
        }
        do {
            try FileManager.default.createDirectory(
                atPath: directory, withIntermediateDirectories: true)
        } catch {
            throw Failure(.failure, "cannot create \(directory): \(error)")
        }
        // Ids of their own: what is left of the lost group is never taken for a member of this one.
        let replica = ReplicaID(UInt32(truncatingIfNeeded: clock / 1_000))
        try failing { () throws(DatabaseError) in
            let state = RevisionedState(
                revision: recovered.revision, records: recovered.records, leases: [],
                leaseHighest: .none, now: .origin)
            guard let own = peers.first(where: { $0.name == name }) else { return }
            var image = MetadataImage(
                founder: name, address: own.address, state: state, replica: replica)
            for peer in peers where peer.name != name {
                _ = try image.admit(name: peer.name, address: peer.address)
            }
            // What it says of a move is of metadata that is lost.
            try MoveFiles(data: directory).forget()
            let files = try MetadataRaftFiles(directory: quorum)
            guard try files.identity() == nil else {
                throw DatabaseError(.refused, "\(quorum) belongs to a controller already")
            }
            try files.create(
                MetadataRaftIdentity(cluster: recovered.cluster, replica: replica, name: name),
                image: image)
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

enum RestoreReport {
    static func lines(
        _ recovered: RecoveredMetadata, _ census: NodeCensus, origin: String,
        into directory: String, isWritten: Bool, _ palette: Palette
    ) -> [String] {
        let (reached, silent) = (census.holdings.count, census.failures)
        var lines = [
            "from \(origin)",
            Quantity.of(reached, "node") + (reached == 1 ? " answers" : " answer")
                + (silent.isEmpty
                    ? "" : ", \(silent.count) \(silent.count == 1 ? "does" : "do") not:"),
        ]
        lines += silent.map { "  \($0.address): \($0.reason)" }
        for finding in recovered.findings {
            let kind = finding.kind
            let word =
                switch kind {
                case "refused": palette.bad(kind)
                case "incomplete", "damaged", "unsure": palette.warning(kind)
                default: kind
                }
            lines.append("\(word): \(finding.text)")
        }
        let counts = [
            Quantity.of(recovered.groups, "group"), Quantity.of(recovered.tables, "table"),
            Quantity.of(recovered.shards, "shard"), Quantity.of(recovered.moves, "move"),
        ].joined(separator: ", ")
        lines.append(
            "cluster \(hex(recovered.cluster)): \(counts) under way; controller term \(recovered.controllerTerm.rawValue)"
        )
        lines.append(
            isWritten
                ? palette.good("written to \(directory): start the controller there")
                : "nothing was written to \(directory)")
        return lines
    }
}
