import BuildInfo
import Configuration
import ControllerCore
import Daemon
import EtcdMetadata
import Glibc
import KVBase
import MetadataCore
import MetadataStore
import Metrics
import SecurityCore
import StoreUpgrade
import SystemdSupport
import Trust

/// The entry point of `kvcontrollerd`.
public enum ControllerMain {
    /// The controller's own settings, in addition to those that every daemon has.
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
                "Omit the text of all decisions from the log, not only of those that may quote keys. `kvctl cluster why` still shows it."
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
        Setting(StoreUpgrade.setting, .boolean, default: "false", help: StoreUpgrade.settingHelp),
    ]

    /// Runs the daemon; never returns.
    public static func run() -> Never {
        if CommandLine.arguments.dropFirst() == [ForecastChild.argument] { ForecastChild.run() }
        let daemon = DaemonContext.start(
            name: "kvcontrollerd", summary: "The metadata store and controller of Rangekeeper.",
            settings: settings, checkFiles: checkFiles
        ) { (settings) throws(DatabaseError) in try ControllerServerSettings(settings).warnings }
        let log = daemon.log.component("controller")
        let metrics = ControllerMetrics(daemon.metrics)
        let raftMetrics = MetadataRaftMetrics(daemon.metrics)
        let pages = ControllerPages()
        pages.add(to: daemon)
        let backupMetrics = BackupMetrics(daemon.metrics)
        do throws(DatabaseError) {
            let upgrade = storeUpgrade(daemon.settings)
            var own = try ControllerServerSettings(daemon.settings)
            own.metadataUpgrade = { (state, security) throws(DatabaseError) in
                try upgrade.metadataTransaction(
                    security: Security.changes(founding: security), record: state.get)
            }
            try prepareStore(own, upgrade)
            if let staleness = own.staleness { log.warning(staleness) }
            let credentials = try Credentials(own.keyring)
            daemon.setCredentials(credentials)
            daemon.addReadinessCheck("controller") {
                metrics.unreadiness(obstacle: pages.obstacle)
            }
            pages.console.add(to: daemon, hosts: own.keyring.hosts) { metrics.isServing.value == 1 }
            try daemon.startAdmin()
            try daemon.serve { [own] (loop) throws(DatabaseError) in
                let server = try ControllerServer(
                    settings: own, credentials: credentials, loop: loop, log: log, metrics: metrics,
                    raftMetrics: raftMetrics, backupMetrics: backupMetrics, pages: pages,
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
        daemon.ready { metrics.sentence(raftMetrics, obstacle: pages.obstacle) }
        daemon.runUntilStopped()
    }

    /// Refuses a store whose format is too new or too old before anything is changed. Then prepares the data directory,
    /// and raises the marker of an old replica. The metadata itself is raised by the first takeover.
    private static func prepareStore(
        _ own: ControllerServerSettings, _ upgrade: StoreUpgrade
    ) throws(DatabaseError) {
        let raised = try checkStore(own, upgrade)
        try createDirectory(own.dataDirectory)
        try own.files.settle(own.startAction)
        if let raised { try MetadataRaftFiles(directory: own.files.quorum).write(raised) }
    }

    /// Throws if the store's format is too new, or too old without permission to raise it. Changes nothing. Returns the
    /// identity that an old embedded replica must get.
    private static func checkStore(
        _ own: ControllerServerSettings, _ upgrade: StoreUpgrade
    ) throws(DatabaseError) -> MetadataRaftIdentity? {
        if let etcd = own.etcd {
            try EtcdTransfer.checkFormat(etcd.etcd) { (marker) throws(DatabaseError) in
                _ = try upgrade.replacement(for: marker, in: "the metadata in etcd")
            }
            return nil
        }
        try own.files.refuseNewer(in: own.startAction)
        let directory = own.files.replicaDirectory(for: own.startAction)
        guard var identity = try MetadataRaftFiles.identity(in: directory),
            let marker = try upgrade.replacement(for: identity.mark, in: directory)
        else { return nil }
        identity.mark = marker
        return identity
    }

    private static func storeUpgrade(_ settings: Settings) -> StoreUpgrade {
        StoreUpgrade(isAllowed: settings.boolean(StoreUpgrade.setting), program: BuildInfo.version)
    }

    private static func checkFiles(_ settings: Settings) throws(DatabaseError) {
        let own = try ControllerServerSettings(settings)
        _ = try checkStore(own, storeUpgrade(settings))
        try Credentials.check(own.keyring)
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
