// The `kvcontrollerd` program: settings in, one controller run until it is told to stop.

import BuildInfo
import Configuration
import ControllerCore
import Daemon
import DataBackup
import EtcdMetadata
import EventLoop
import Glibc
import KVBase
import MetadataBackup
import MetadataCore
import MetadataStore
import Metrics
import ObjectStore
import SecurityCore
import SystemdSupport
import Trust

public enum ControllerMain {
    /// Beside those that every daemon has.
    static let settings: [Setting] =
        ownSettings + CommonSettings.dataBackup + KeyringSettings.controllerDeclarations
        + KeyringSettings.declarations(directory: "`security` in the data directory")

    private static let ownSettings: [Setting] = [
        Setting(
            "name", .string, required: true,
            help: "The controller's name: letters, digits, '-', '_' and '.'."),
        Setting("data", .path, required: true, help: "Directory of the metadata store."),
        Setting(
            "listen.rpc", .address, default: "127.0.0.1:7300",
            help:
                "Address for nodes, routers and kvctl: they must reach it. `:7300` is every interface."
        ),
        CommonSettings.announcement("rpc", of: "listen.rpc"),
        Setting(
            "log.redact-keys", .boolean, default: "false",
            help:
                "Omit the text of decisions, which may quote keys, from the log. `kvctl cluster why` still shows it."
        ),
        Setting(
            "peers", .list,
            help:
                "NAME=HOST:PORT of every controller at bootstrap, this one included; default: a "
                + "single controller. Change members later with kvctl controller."),
        Setting(
            "metadata", .choice(["embedded", "etcd"]), default: "embedded",
            help:
                "Metadata backend: embedded in the controllers, or etcd. The same for all controllers."
        ),
        Setting(
            "etcd.endpoints", .list,
            help: "With metadata = etcd: http://HOST:PORT or https://HOST:PORT of its members."),
        Setting(
            "etcd.prefix", .string, default: "rangekeeper/",
            help: "Prefix of every key in etcd; must be unique to each Rangekeeper cluster."),
        Setting(
            "etcd.ca", .path, help: "PEM file of the CA that signs etcd's certificates."),
        Setting(
            "etcd.cert", .path, help: "PEM file of this controller's certificate for etcd."),
        Setting(
            "etcd.key", .path, credential: true, help: "PEM file of the key of etcd.cert."),
        Setting(
            "etcd.user", .string,
            help: "User name for etcd authentication; requires etcd.password.file."),
        Setting(
            "etcd.password.file", .path, credential: true,
            help: "File that contains only the password of etcd.user."),
        Setting(
            "etcd.session", .duration(.seconds(2)...(.seconds(60))), default: "3s",
            help:
                "TTL of the etcd session, in whole seconds: how long a failed active controller delays failover."
        ),
        Setting(
            "groups.initial", .integer(1...1_000), default: "2",
            help:
                "Number of replication groups created once enough nodes have joined, and again for each further kind of group."
        ),
        Setting(
            "replicas.default", .choice(["1", "3", "5"]), default: "3",
            help: "Default replication factor of tables."),
        Setting(
            "node.suspect.after", .duration(.milliseconds(100)...(.seconds(600))),
            default: "600ms",
            help: "Leaders are moved off a node that sends no heartbeat for this long."),
        Setting(
            "node.down.after", .duration(.milliseconds(500)...(.seconds(86_400))),
            default: "5s", help: "A node without a heartbeat for this long is marked as down."),
        Setting(
            "repair", .choice(["off", "auto"]), default: "auto",
            help: "auto: replicas of nodes that stay down are replaced. `kvctl config set repair`"
                + " overrides it, and also takes `propose`."),
        Setting(
            "repair.after", .duration(.milliseconds(0)...(.seconds(86_400))), default: "5s",
            help: "How long a node is down before its replicas are replaced."),
        Setting(
            "ill.after", .duration(.seconds(1)...(.seconds(86_400))), default: "30s",
            alias: "degraded.after",
            help: "How long a node or disk is degraded before its replicas are replaced."),
        Setting(
            "moves.handover", .choice(["off", "auto"]), default: "auto",
            help: "auto: a shard that moves between groups on the same disks changes only its "
                + "owner. off: every move copies."),
        Setting(
            "gray.detection", .choice(["off", "auto"]), default: "auto",
            help: "auto: a node that is much slower than its peers is marked "
                + "degraded, and one that keeps failing is put on probation."),
        Setting(
            "disk.notice.percent", .integer(1...95),
            help:
                "How full a node's file system may get before a notice; health.limit.percent if not set."
        ),
        Setting(
            "traffic.detection", .choice(["off", "auto"]), default: "auto",
            help: "auto: client errors, unusual latency and noisy clients are reported as findings."
        ),
        Setting(
            "backup.to", .string,
            help:
                "Instead of backup.destination, a destination for the metadata backup alone: a directory, or "
                + "s3://BUCKET/PREFIX?endpoint=URL&region=NAME&ca=FILE. The same for all "
                + "controllers."
        ),
        Setting(
            "backup.snapshot.every", .duration(.seconds(10)...(.seconds(30 * 86_400))),
            default: "1h", reloads: true, help: "Time between two full snapshots in the backup."),
        Setting(
            "backup.keep", .duration(.seconds(60)...(.seconds(3_650 * 86_400))),
            default: "7d", reloads: true,
            help: "Retention period of the metadata backup; older revisions are deleted."),
    ]

    /// Runs the daemon; never returns.
    public static func run() -> Never {
        if CommandLine.arguments.dropFirst() == [ForecastChild.argument] { ForecastChild.run() }
        let daemon = DaemonContext.start(
            name: "kvcontrollerd", summary: "The metadata store and controller of Rangekeeper.",
            settings: settings
        ) { (settings) throws(DatabaseError) in try ControllerServerSettings(settings).warnings }
        let log = daemon.log.component("controller")
        let metrics = ControllerMetrics(daemon.metrics)
        let quorumMetrics = MetadataRaftMetrics(daemon.metrics)
        let pages = ControllerPages()
        pages.add(to: daemon)
        let backupMetrics = BackupMetrics(daemon.metrics)
        do throws(DatabaseError) {
            let own = try ControllerServerSettings(daemon.settings)
            // Before anything is touched: it may be of a newer program.
            if let etcd = own.etcd {
                try EtcdTransfer.refuseNewer(etcd.etcd)
            } else {
                try own.files.refuseNewer(in: own.place)
            }
            try createDirectory(own.dataDirectory)
            try own.files.settle(own.place)
            if let staleness = own.staleness { log.warning(staleness) }
            let credentials = try Credentials(own.keyring)
            daemon.learn(credentials)
            daemon.addReadinessCheck("controller") {
                metrics.unreadiness(obstacle: pages.obstacle)
            }
            pages.console.add(to: daemon, hosts: own.keyring.hosts) { metrics.isServing.value == 1 }
            try daemon.startAdmin()
            try daemon.serve { (loop) throws(DatabaseError) in
                let server = try ControllerServer(
                    settings: own, credentials: credentials, loop: loop, log: log, metrics: metrics,
                    quorumMetrics: quorumMetrics, backupMetrics: backupMetrics, pages: pages,
                    registry: daemon.metrics,
                    reexecute: { daemon.requestRestart(reason: $0) }
                ) { error in
                    daemon.requestStop(after: error)
                }
                server.keyring.register(in: daemon.metrics)
                daemon.follow(server.keyring)
                try server.start()
                return server
            }
            daemon.watchOnLoop("reconcile") { UInt64(metrics.lastTick.value) }
        } catch {
            daemon.fail(error)
        }
        daemon.ready { metrics.sentence(quorumMetrics, obstacle: pages.obstacle) }
        daemon.runUntilStopped()
    }

    private static func createDirectory(_ path: String) throws(DatabaseError) {
        var built = path.hasPrefix("/") ? "/" : ""
        for part in path.split(separator: "/") {
            built += part
            guard mkdir(built, 0o750) == 0 || errno == EEXIST else {
                throw DatabaseError(
                    .storageFailed,
                    "cannot create directory \(built): \(String(cString: strerror(errno)))"
                )
            }
            built += "/"
        }
    }
}

extension BackupSettings {
    init(_ settings: Settings) {
        self.init()
        snapshotEvery = settings.duration("backup.snapshot.every").count / 1_000_000
        keep = settings.duration("backup.keep").count / 1_000_000
    }
}

/// What one controller process needs to know.
struct ControllerServerSettings: Sendable {
    /// What a person should look at.
    var warnings: [String]
    var dataDirectory: String
    var redactsKeys = false
    var exportsNames = true
    var checksTraffic = true
    var diskNoticePercent: UInt64?
    var core: ControllerSettings
    var quorum: MetadataRaftNode.Settings
    /// Nil when the metadata is not in etcd.
    var etcd: EtcdNode.Settings?
    /// As the settings say, not as the last move does.
    var configured: MetadataBackendKind
    var configuredEtcd: (endpoints: [String], prefix: String)
    /// What this controller keeps about moves, and where the metadata is by it.
    var files: MoveFiles
    var place: MetadataStartAction
    /// What this controller would use of etcd at other endpoints, below another prefix.
    var etcdAt: @Sendable ([String], String) throws(DatabaseError) -> EtcdNode.Settings
    var rpcAddress: SocketAddress
    var keyring: KeyringSettings
    /// Controllers that may admit this one.
    var joinsAt: [SocketAddress]
    /// Empty when there is no admin HTTP.
    var adminAddress: String
    /// `http` or `https`.
    var adminScheme: String
    /// Nil when no backup is asked for.
    var backup: Backup?
    /// Likewise of the data.
    var dataBackup: DataBackupDestination?

    struct Backup: Sendable {
        var destination: any ObjectStore
        var keys: ArchiveKeys
        /// The value of `backup.destination`.
        var sharedDestination: String?
        var settings: BackupSettings
    }
}

extension ControllerServerSettings {
    init(_ settings: Settings) throws(DatabaseError) {
        let directory = try settings.directory("data")
        let data = directory.value
        dataDirectory = data
        redactsKeys = settings.boolean("log.redact-keys")
        exportsNames = settings.boolean("metrics.names")
        let knownName = Self.knownName(in: data)
        let ownName = try settings.ownName(known: knownName)
        core = ControllerSettings(name: ownName.value)
        core.version = BuildInfo.version
        core.groupsInitial = settings.integer("groups.initial")
        core.replicasDefault = Int(settings.string("replicas.default")) ?? 3
        core.nodeSuspectAfter = settings.duration("node.suspect.after")
        core.nodeDownAfter = settings.duration("node.down.after")
        core.repairs = settings.string("repair") == "auto"
        core.repairAfter = settings.duration("repair.after")
        core.illAfter = settings.duration("ill.after")
        core.allowsHandovers = settings.string("moves.handover") == "auto"
        core.detectsGrayFailures = settings.string("gray.detection") == "auto"
        checksTraffic = settings.string("traffic.detection") == "auto"
        if settings.isSet("disk.notice.percent") {
            diskNoticePercent = UInt64(settings.integer("disk.notice.percent"))
        }
        guard core.nodeSuspectAfter < core.nodeDownAfter else {
            throw DatabaseError(
                .invalidRequest, "node.suspect.after must be shorter than node.down.after")
        }
        guard let listening = try settings.address("listen.rpc") else {
            throw DatabaseError(.invalidRequest, "listen.rpc is empty; set it to HOST:PORT")
        }
        rpcAddress = listening
        adminAddress = try settings.adminAddress()
        adminScheme = settings.boolean("admin.tls") ? "https" : "http"
        let targets = try BackupTargets(settings, isController: true)
        if let target = targets.metadata {
            backup = Backup(
                destination: try ObjectStoreLocation.open(
                    targets.isShared
                        ? try BackupLayout(checking: target.location).metadata : target.location,
                    credentials: target.credentials, creates: true),
                keys: try ArchiveKeys(file: target.keyFile),
                sharedDestination: targets.isShared ? target.location : nil,
                settings: BackupSettings(settings))
        }
        dataBackup = try targets.data.map { (target) throws(DatabaseError) in
            try DataBackupDestination(
                targets.isShared
                    ? try BackupLayout(checking: target.location).data : target.location,
                credentials: target.credentials, keyFile: target.keyFile,
                clock: { EventLoop.wallClockNanoseconds() / 1_000_000 })
        }
        let peers = try Self.peers(settings)
        let name = core.name
        let own = peers.first { $0.name == name }
        let named = try settings.addresses("controllers")
        joinsAt =
            named.isEmpty
            ? try peers.filter { $0.name != name }.map { (peer) throws(DatabaseError) in
                try SocketAddress.parse(peer.address)
            } : named
        keyring = try KeyringSettings(settings, Identity(.controller, name), data: [data])
        keyring.addHosts(
            try settings.address("listen.admin"), try settings.address("announce.admin"))
        keyring.seal = settings.optionalString("security.seal")
        keyring.foundsClosed =
            settings.string("security.mode") == SecurityMode.require.name && knownName == nil
        // Others may keep their metadata in the same etcd.
        keyring.foundsAlone = peers.count < 2 && settings.string("metadata") != "etcd"
        guard peers.isEmpty || own != nil else {
            throw Self.refusePeers(settings, "does not name this controller, \(name)")
        }
        quorum = MetadataRaftNode.Settings(
            name: name,
            address: try settings.address("announce.rpc")?.description ?? own?.address
                ?? listening.description, peers: peers,
            directory: data + "/quorum", olderDirectory: data + "/metadata")
        // Where others reach it is also where its pages are.
        keyring.addHosts(nil, try SocketAddress.parse(quorum.address))
        let (address, admin) = (quorum.address, adminAddress)
        configured = settings.string("metadata") == "etcd" ? .etcd : .embedded
        let prefix = Self.etcdPrefix(settings, data)
        configuredEtcd = (settings.list("etcd.endpoints"), prefix.value)
        warnings =
            [directory.warning, ownName.warning, prefix.warning].compactMap(\.self)
            + targets.warnings
        files = MoveFiles(data: data)
        place = try files.place(
            configured: configured, prefix: configuredEtcd.prefix, name: name)
        etcd = try Self.etcd(settings, place, data, address, admin)
        if etcd != nil { core.recordBytesMax = Limits.etcdRecordBytesMax }
        etcdAt = { (endpoints, prefix) throws(DatabaseError) in
            do throws(DatabaseError) {
                return try Self.etcd(settings, endpoints, prefix, data, address, admin)
            } catch {
                // The settings lack a secret, not the caller.
                throw error.code == .unauthenticated
                    ? DatabaseError(.invalidRequest, error.message) : error
            }
        }
        if case .embedded = place { quorum.mayFound = false }
    }

    /// Under which the others know the controller whose directory this is; empty when it does not say, nil
    /// for a new one.
    private static func knownName(in data: String) -> String? {
        if let identity = try? MetadataRaftFiles.identity(in: data + "/quorum") {
            return identity.name
        }
        return access(data + "/etcd", F_OK) == 0 ? "" : nil
    }

    /// The last move of the metadata that this controller knows of.
    var move: MetadataMove? {
        switch place {
        case .configured: nil
        case .etcd(let move), .embedded(let move, _): move
        }
    }

    var form: MetadataBackendKind { etcd == nil ? .embedded : .etcd }

    /// What to change in the settings, which name a place that the metadata has left; nil when they do not.
    var staleness: String? { MetadataStartAction.objection(to: configured, after: move) }

    /// Where others reach this controller.
    var ownAddress: String { quorum.address }

    private static func refusePeers(_ settings: Settings, _ why: String) -> DatabaseError {
        DatabaseError(.invalidRequest, "\(settings.origin("peers")): peers \(why)")
    }

    private static func peers(_ settings: Settings) throws(DatabaseError) -> [MetadataRaftNode.Peer]
    {
        var peers: [MetadataRaftNode.Peer] = []
        for text in settings.list("peers") {
            let parts = text.filter { !$0.isWhitespace }.split(separator: "=").map(String.init)
            guard parts.count == 2 else {
                throw refusePeers(
                    settings, "must be a list of NAME=HOST:PORT separated by commas, not '\(text)'")
            }
            let peer = MetadataRaftNode.Peer(
                name: parts[0], address: try SocketAddress.parse(parts[1]).description)
            guard !peers.contains(where: { $0.name == peer.name || $0.address == peer.address })
            else {
                throw refusePeers(settings, "names \(text) twice")
            }
            peers.append(peer)
        }
        guard peers.count <= ControllerRoster.membersMax, peers.isEmpty || peers.count % 2 == 1
        else {
            throw refusePeers(settings, "must list 1, 3 or 5 controllers, not \(peers.count)")
        }
        return peers
    }
}
