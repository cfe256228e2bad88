// The steps that bring a cluster to its topology, or the reasons not to.

public struct ApplyPlan: Equatable, Sendable {
    /// The steps to run, in order. There are none if the plan has refusals.
    public var steps: [ApplyStep] = []
    public var refusals: [ApplyRemark] = []
    public var notes: [ApplyRemark] = []
    /// The hosts, roles, backup and monitoring that the cluster has but the topology file omits. This is set even if
    /// the plan is refused.
    public var removals: [Removal] = []
    public var createsCluster = false
    /// Whether the plan creates the cluster, or finishes a creation that an earlier run began.
    public var completesCreation = false
    /// Whether the steps only start the controllers of a cluster that has no active one. The rest is planned later.
    public var isPartial = false
    /// The hosts in the topology file that could not be reached, and that the plan therefore skips.
    public var unreachable: [String] = []
    /// The hosts that have used the backup destination before, and whose access to it the plan does not change. Set
    /// only if the plan tests the destination.
    public var establishedBackupHosts: Set<String> = []

    /// The daemons that leave the cluster for good.
    public var departures: [String] {
        steps.compactMap {
            guard case .cluster(.remove(_, let name)) = $0.action else { return nil }
            return name
        }
    }

    /// Whether any step does more than wait or keep records, such as the inventory.
    public var changesAnything: Bool {
        steps.contains { ($0.description?.action ?? "wait") != "wait" }
    }

    /// Whether the plan puts a new service, directory or backup destination on a host.
    public var needsHostChecks: Bool {
        !isPartial
            && steps.contains {
                switch $0.action {
                case .host(_, .install), .host(_, .makeDirectory), .host(_, .enable): true
                case .cluster(.probeBackup): true
                default: false
                }
            }
    }

    /// The nodes that the plan decommissions, if a dry run can check that beforehand. Nil if there are none, or if an
    /// earlier step may add capacity for their replicas.
    public var checkableDecommission: [String]? {
        for step in steps {
            switch step.action {
            case .cluster(.awaitDaemons), .cluster(.recommission): return nil
            case .cluster(.decommission(let names)): return names
            default: continue
            }
        }
        return nil
    }

    public var newAdmin: String? {
        for step in steps {
            if case .cluster(.createAdmin(let name, _)) = step.action { return name }
        }
        return nil
    }

    /// The steps, divided into batches that run one after another. A batch is either a single cluster step, or
    /// consecutive host steps of one stage, whose hosts may work in parallel.
    public var batches: [[ApplyStep]] {
        var batches: [[ApplyStep]] = []
        for step in steps {
            if let last = batches.last?.last, last.stage == step.stage, last.localHost != nil,
                step.localHost != nil
            {
                batches[batches.count - 1].append(step)
            } else {
                batches.append([step])
            }
        }
        return batches
    }
}

public struct ApplyRemark: Equatable, Sendable {
    /// The kind of a refusal or note. The raw values appear in JSON output.
    public enum Code: String, Sendable {
        case restore, backupFolder, noBackup
        case otherCluster, renamed, moved, addressChanged, diskRemoved, dataMissing, staleData
        case localEdit, version, tooFewNodes, controllers, unreachable, backupKey, rootSecret
        case stopped
        case unmanaged, spareInUse, maintenance, dataKept, securityMode
        case noAlerts, secret, packages, backupAccess
        case removal, zoneName
    }

    public var code: Code
    public var host: String?
    public var text: String
    /// The lines of a diff, for a remark about a locally edited file.
    public var details: [String] = []

    public init(_ code: Code, host: String? = nil, _ text: String) {
        (self.code, self.host, self.text) = (code, host, text)
    }
}

/// One step of an `ApplyPlan`. Every step can be repeated, and none deletes a data directory.
public struct ApplyStep: Equatable, Sendable {
    public enum Stage: String, Sendable {
        case record, install, validate, configure, start, remove, restart, controllers, services
        case cluster
    }

    public enum Action: Equatable, Sendable {
        case host(String, HostAction)
        case cluster(ClusterAction)
    }

    public var stage: Stage
    public var action: Action

    /// The step's host if it involves only one, and otherwise nil.
    public var localHost: String? { if case .host(let name, _) = action { name } else { nil } }
}

/// An action that involves only one host.
public enum HostAction: Equatable, Sendable {
    case install([String], version: String)
    case installSystemPackages([String])
    case makeDirectory(String)
    /// Renames the data directory at this path to `PATH.removed-TIME`, so that a daemon that was removed from the
    /// cluster can join again empty.
    case setAside(String)
    /// Runs `--check-config` on settings that are not installed yet.
    case validate(Topology.Daemon, settings: String)
    case setState(String, String?)
    case write(DesiredFile, replacing: FileFacts?)
    case writeSecret(DesiredSecret)
    case removeFile(String)
    case reloadSystemd
    case enable(ManagedService)
    /// Starts the service. If `afresh` is true, it first stops the running process, for example because that has
    /// outdated files or no certificate.
    case start(ManagedService, afresh: Bool)
    case reload(ManagedService)
    /// Stops the service and disables it.
    case stop(ManagedService)
}

/// A change of a runtime setting. Nil stands for the default.
public struct SettingChange: Equatable, Sendable {
    public let name: String
    public let old: String?
    public let new: String?
}

public enum ClusterAction: Equatable, Sendable {
    /// Stores the inventory on the named hosts, adding the cluster's ID if it is known when the step runs.
    case record(Inventory, on: [String])
    case generateRootSecret(on: String)
    case copySecret(path: String, from: String, to: String)
    case awaitControllers
    case issueToken(Topology.Daemon, on: String)
    case awaitDaemons([Topology.Daemon])
    case rollingRestart([Topology.Daemon])
    case addController(name: String, address: String)
    case decommission([String])
    /// Cancels an interrupted decommission.
    case recommission(String)
    case remove(DaemonRole, name: String)
    case revoke(DaemonRole, name: String)
    case setSpare(String, Bool)
    case set([SettingChange])
    /// Creates the admin user with this name. If `unlessRestored` is true, a user of this name that was restored from
    /// the backup is left unchanged.
    case createAdmin(String, unlessRestored: Bool = false)
    /// Checks that this backup destination holds no backup of another cluster, and that the hosts can use it.
    case probeBackup(String)
    case checkRestoreSource(String)
    case installRootSecret(on: [String])
    case restoreAuthority
    case restore(from: String)
    case writeAuthority(path: String, on: String)
    case backUp(to: String)
}
