import BuildInfo
import Configuration
import ControllerCore
import Daemon
import DataBackup
import EventLoop
import Glibc
import KVBase
import MetadataBackup
import MetadataCore
import MetadataStore
import ObjectStore
import SecurityCore
import Trust

/// The validated settings of one controller process.
struct ControllerServerSettings: Sendable {
    /// Problems in the settings that do not prevent a start.
    var warnings: [String]
    var dataDirectory: String
    var redactsKeys = false
    var exportsNames = true
    var checksTraffic = true
    var diskNoticePercent: UInt64?
    var core: ControllerSettings
    var metadataRaft: MetadataRaftNode.Settings
    /// The settings of the etcd backend, or nil if the metadata is not in etcd.
    var etcd: EtcdNode.Settings?
    /// The backend that the settings name, which a migration may have superseded.
    var configured: MetadataBackendKind
    var configuredEtcd: (endpoints: [String], prefix: String)
    /// This controller's on-disk records of metadata migrations. `startAction` is the backend that they select at
    /// startup.
    var files: MoveFiles
    var startAction: MetadataStartAction
    /// Returns the etcd settings for other endpoints and another prefix, with the configured credentials.
    var etcdSettingsAt: @Sendable ([String], String) throws(DatabaseError) -> EtcdNode.Settings
    var rpcAddress: SocketAddress
    var keyring: KeyringSettings
    /// The addresses of the other controllers, which this one may ask for a certificate.
    var joinAddresses: [SocketAddress]
    /// The address of the admin HTTP server, or empty if there is none.
    var adminAddress: String
    /// The URL scheme of the admin server: `http` or `https`.
    var adminScheme: String
    /// Nil unless a metadata backup is configured.
    var backup: Backup?
    /// Nil unless a data backup is configured.
    var dataBackup: DataBackupDestination?
    var metadataUpgrade: MetadataUpgrade = { _, _ in nil }

    struct Backup: Sendable {
        var destination: any ObjectStore
        var keys: ArchiveKeys
        /// The value of `backup.destination`, which the data backup shares. Nil if the metadata backup has its own.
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
        core.degradedAfter = settings.duration("ill.after")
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
        joinAddresses =
            named.isEmpty
            ? try peers.filter { $0.name != name }.map { (peer) throws(DatabaseError) in
                try SocketAddress.parse(peer.address)
            } : named
        keyring = try KeyringSettings(settings, Identity(.controller, name), data: [data])
        keyring.addHosts(
            try settings.address("listen.admin"), try settings.address("announce.admin"))
        keyring.rootSecretFile = settings.optionalString("security.seal")
        keyring.bootstrapsWithAuthentication =
            settings.string("security.mode") == SecurityMode.require.name && knownName == nil
        // Others may keep their metadata in the same etcd.
        keyring.bootstrapsAlone = peers.count < 2 && settings.string("metadata") != "etcd"
        guard peers.isEmpty || own != nil else {
            throw Self.refusePeers(settings, "does not name this controller, \(name)")
        }
        metadataRaft = MetadataRaftNode.Settings(
            name: name,
            address: try settings.address("announce.rpc")?.description ?? own?.address
                ?? listening.description, peers: peers,
            directory: data + "/quorum")
        // The host at which others reach this controller also serves its HTTP pages.
        keyring.addHosts(nil, try SocketAddress.parse(metadataRaft.address))
        let (address, admin) = (metadataRaft.address, adminAddress)
        configured = settings.string("metadata") == "etcd" ? .etcd : .embedded
        configuredEtcd = (settings.list("etcd.endpoints"), settings.string("etcd.prefix"))
        warnings =
            [directory.warning, ownName.warning].compactMap(\.self)
            + targets.warnings
        files = MoveFiles(data: data)
        startAction = try files.startAction(
            configured: configured, prefix: configuredEtcd.prefix, name: name)
        etcd = try Self.etcd(settings, startAction, data, address, admin)
        if etcd != nil { core.recordBytesMax = Limits.etcdRecordBytesMax }
        etcdSettingsAt = { (endpoints, prefix) throws(DatabaseError) in
            do throws(DatabaseError) {
                return try Self.etcd(settings, endpoints, prefix, data, address, admin)
            } catch {
                // It is the settings that lack a credential, not the caller.
                throw error.code == .unauthenticated
                    ? DatabaseError(.invalidRequest, error.message) : error
            }
        }
        if case .embedded = startAction { metadataRaft.mayFound = false }
    }

    /// Returns the controller's name as stored in the data directory. It is empty if the controller uses etcd, which
    /// stores no name there, and nil for a new controller.
    private static func knownName(in data: String) -> String? {
        if let identity = try? MetadataRaftFiles.identity(in: data + "/quorum") {
            return identity.name
        }
        return access(data + "/etcd", F_OK) == 0 ? "" : nil
    }

    /// The last metadata migration that this controller knows of.
    var move: MetadataMove? {
        switch startAction {
        case .configured: nil
        case .etcd(let move), .embedded(let move, _): move
        }
    }

    var backendKind: MetadataBackendKind { etcd == nil ? .embedded : .etcd }

    /// Advice on what to change if the settings name a backend that the metadata has left, and otherwise nil.
    var staleness: String? { MetadataStartAction.objection(to: configured, after: move) }

    /// The RPC address at which other daemons and tools reach this controller.
    var ownAddress: String { metadataRaft.address }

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

extension BackupSettings {
    init(_ settings: Settings) {
        self.init()
        snapshotEvery = settings.duration("backup.snapshot.every").count / 1_000_000
        retention = settings.duration("backup.keep").count / 1_000_000
    }
}
