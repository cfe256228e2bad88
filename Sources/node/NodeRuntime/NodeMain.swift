// The `kvnode` program: settings in, one node served until it is told to stop.

import BuildInfo
import Configuration
import Daemon
import DataBackup
import EventLoop
import KVBase
import NodeCore
import ReplicatedLog
import SecurityCore
import ShardCore
import StoreUpgrade
import SystemdSupport
import Trust

public enum NodeMain {
    /// The node's settings, beside those that every daemon has.
    static let settings: [Setting] =
        ownSettings + CommonSettings.dataBackup + KeyringSettings.memberDeclarations
        + KeyringSettings.declarations(directory: "`security` in each data directory")

    private static let ownSettings: [Setting] = [
        Setting(
            "name", .string, required: true,
            help: "The node's name in the cluster: letters, digits, '-', '_' and '.'."),
        Setting(
            "data", .list, required: true,
            help:
                "Data directories, one per disk; each gets its own write-ahead log and storage engines."
        ),
        Setting(
            "listen.rpc", .address, default: "127.0.0.1:7400",
            help:
                "Address that routers, other nodes and controllers connect to. `:7400` is every"
                + " interface; the node then advertises the address from which the controller"
                + " sees it."
        ),
        CommonSettings.announcement("rpc", of: "listen.rpc"),
        Setting(
            "controllers", .addressList, required: true, help: "Addresses of the controllers."),
        Setting(
            "zone", .string, default: "",
            help: "Failure domain: a group's replicas are spread over zones."),
        Setting(
            "spare", .boolean, default: "false",
            help:
                "Run as a spare node, which holds no replicas until a replica on another node must be replaced."
        ),
        Setting(
            "log.checkpoint", .bytes(64 << 10...16 << 30), default: "32MiB", reloads: true,
            help:
                "Maximum log bytes per disk between engine checkpoints; bounds the log replayed at"
                + " a restart."),
        Setting(
            "log.retain", .bytes(0...4 << 30), default: "16MiB",
            help: "Log bytes per group kept in memory for followers that lag; one that lags further"
                + " is served from disk (log.spill)."),
        Setting(
            "log.spill", .bytes(0...1 << 50), default: "1TiB",
            help: "Maximum log bytes kept on each disk for replicas that are behind, and never more"
                + " than a tenth of the disk. Beyond it they get a snapshot; 0 keeps none."),
        Setting(
            "hints.max", .bytes(0...1 << 50), default: "10GiB",
            help:
                "Maximum bytes of hints (hinted handoff) that this node stores for unreachable"
                + " replicas of quorum tables. Beyond it other nodes must accept the writes."),
        Setting(
            "copy.rate", .bytes(4 << 10...16 << 30), reloads: true,
            help:
                "Maximum bytes per second per disk for copies: repair, split, move, restore and"
                + " backup. Bytes that are only read to verify a copy count half. Unlimited if not"
                + " set. If the runtime setting copy.rate is lower, that applies. A new replica"
                + " always gets 8 MiB/s, and concurrent client writes to its group do not count"
                + " against the limit."),
        Setting(
            "cache", .bytes(1 << 20...1 << 40), default: "128MiB",
            help: "Size of the LSM block and record cache, shared by all disks."),
        Setting(
            "read.threads", .integer(1...64), default: "16",
            help: "Maximum number of reader threads. More threads than CPUs helps on network disks;"
                + " with 1 only the event loop reads."),
        Setting(
            "slow.request", .duration(.zero...(.seconds(3_600))), default: "500ms", reloads: true,
            help:
                "Log requests that take longer than this, with the time spent in each stage; 0 disables the log."
        ),
        Setting(
            "scrub.period", .duration(.zero...(.seconds(365 * 86_400))), default: "7d",
            help: "Interval between scrubs, which verify all data on disk; 0 scrubs only on request"
                + " (kvctl node scrub)."),
        Setting(
            "scrub.rate", .bytes(64 << 10...16 << 30), default: "32MiB",
            help: "Maximum bytes per second that a scrub reads from a disk; a quarter of it while"
                + " data is being moved."),
        Setting(
            "data-backup.spool", .bytes(0...1 << 44), default: "8GiB",
            help:
                "Maximum bytes of changes buffered in the first data directory while the backup"
                + " destination is unreachable. Beyond it the backup has a gap, and copies the groups again."
        ),
        Setting(StoreUpgrade.setting, .boolean, default: "false", help: StoreUpgrade.settingHelp),
    ]

    /// Runs the daemon; never returns.
    public static func run() -> Never {
        let daemon = DaemonContext.start(
            name: "kvnode", summary: "The data-plane node of Rangekeeper.", settings: settings,
            checkFiles: checkFiles
        ) { (settings) throws(DatabaseError) in try NodeSettings(settings).warnings }
        let log = daemon.log.component("node")
        let status = NodeStatus()
        do throws(DatabaseError) {
            let nodeSettings = try NodeSettings(daemon.settings)
            // Check the directories before touching anything: a newer release may have written them.
            let directories = try DataDirectories(nodeSettings.dataDirectories)
            for path in directories.paths { try ReplicatedLog.refuseNewer(in: path + "/log") }
            if try storeUpgrade(daemon.settings).raiseNode(directories: directories.paths) {
                log.notice(
                    "data directories upgraded offline",
                    [LogField("level", FormatVersion.lowest.rawValue)])
            }
            let credentials = try Credentials(nodeSettings.keyring)
            let metrics = NodeMetrics(daemon.metrics)
            status.register(in: daemon.metrics)
            status.registerScrubs(in: daemon.metrics, period: nodeSettings.scrubPeriod)
            daemon.addReadinessCheck("node") { status.problem() }
            status.addPages(to: daemon)
            status.addConsole(to: daemon, name: nodeSettings.name)
            daemon.setCredentials(credentials)
            try daemon.startAdmin()
            try daemon.serve { (loop) throws(DatabaseError) in
                let server = try NodeServer(
                    settings: nodeSettings, directories: directories, credentials: credentials,
                    loop: loop, log: log, metrics: metrics, status: status,
                    environment: .system(nodeSettings)
                ) { daemon.startupAdvanced($0) }
                server.keyring.register(in: daemon.metrics)
                daemon.follow(server.keyring)
                try server.start()
                return server
            }
            daemon.watchOnLoop("tick") { status.ticks }
            for index in nodeSettings.dataDirectories.indices {
                daemon.watch("log-\(index)") { status.logProgress(index) }
                daemon.watch("scrub-\(index)") { status.scrubProgress(index) }
            }
        } catch {
            daemon.fail(error)
        }
        daemon.ready { status.sentence() }
        daemon.runUntilStopped()
    }

    private static func storeUpgrade(_ settings: Settings) -> StoreUpgrade {
        StoreUpgrade(isAllowed: settings.boolean(StoreUpgrade.setting), program: BuildInfo.version)
    }

    private static func checkFiles(_ settings: Settings) throws(DatabaseError) {
        let own = try NodeSettings(settings)
        let directories = try DataDirectories(own.dataDirectories)
        try storeUpgrade(settings).checkNode(directories: directories.paths)
        try Credentials.check(own.keyring)
    }
}

extension NodeSettings {
    init(_ settings: Settings) throws(DatabaseError) {
        let directories = try settings.directories("data")
        dataDirectories = directories.value
        let known = Self.known(in: dataDirectories)
        let ownName = try settings.ownName(known: known?.name)
        name = ownName.value
        zone = settings.string("zone")
        warnings = [directories.warning, ownName.warning].compactMap(\.self)
        guard let address = try settings.address("listen.rpc") else {
            throw DatabaseError(
                .invalidRequest, "listen.rpc is empty: set it to the host:port to listen on")
        }
        rpcAddress = address
        announcedAddress = try settings.address("announce.rpc")
        adminAddress = try settings.adminAddress()
        controllers = try settings.addresses("controllers")
        keyring = try KeyringSettings(settings, Identity(.node, name), data: dataDirectories)
        keyring.controller = settings.optionalString("join.controller")
        keyring.addHosts(
            try settings.address("listen.admin"), try settings.address("announce.admin"))
        isSpare = settings.boolean("spare")
        (checkpointBytes, copyBytesPerSecond, slowRequest) = (0, 0, .zero)
        retainedBytes = settings.integer("log.retain")
        spillBytes = settings.integer("log.spill")
        hintsBytes = UInt64(settings.integer("hints.max"))
        cacheBytes = settings.integer("cache")
        readThreads = settings.integer("read.threads")
        scrubPeriod = settings.duration("scrub.period")
        scrubBytesPerSecond = UInt64(settings.integer("scrub.rate"))
        let targets = try BackupTargets(settings, isController: false)
        dataBackup = try targets.data.map { (target) throws(DatabaseError) in
            try DataBackupDestination(
                targets.isShared
                    ? try BackupLayout(checking: target.location).data : target.location,
                credentials: target.credentials, keyFile: target.keyFile,
                clock: { EventLoop.wallClockNanoseconds() / 1_000_000 })
        }
        warnings += targets.warnings
        backupSpoolBytes = UInt64(settings.integer("data-backup.spool"))
        follow(settings)
        guard dataDirectories.count <= Limits.dataDirectoriesMax else {
            throw DatabaseError(
                .invalidRequest,
                "too many data directories: at most \(Limits.dataDirectoriesMax) are allowed,"
                    + " but \(dataDirectories.count) were given")
        }
    }

    /// Returns the name and zone under which the cluster knows the node that owns these data directories, from its
    /// saved address book. Both are empty if no address book lists the node. Returns nil if the directories have no
    /// readable identity, as for a new node.
    private static func known(in directories: [String]) -> (name: String, zone: String)? {
        guard let known = try? DataDirectories(directories).known else { return nil }
        let books = directories.compactMap { directory in
            (try? DurableFile.read("\(directory)/peers", bytesMax: AddressBook.bytesMax))
                .flatMap { bytes in
                    try? ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                        try AddressBook(from: &reader)
                    }
                }
        }
        let newest = books.max { $0.revision < $1.revision }
        let node = newest?.nodes.first { $0.id == known.identity.node }
        return (node?.name ?? "", node?.zone ?? "")
    }

    /// Adopts the settings that can change while the node runs.
    mutating func follow(_ settings: Settings) {
        checkpointBytes = settings.integer("log.checkpoint")
        copyBytesPerSecond =
            settings.isSet("copy.rate") ? UInt64(settings.integer("copy.rate")) : IOBudget.unlimited
        slowRequest = settings.duration("slow.request")
    }
}
