// The names of operation kinds and steps, for programs and for people.

import KVBase
import ShardCore

/// An enum whose cases have a display name as well as a machine-readable one.
public protocol DisplayNamed: CaseIterable, CustomStringConvertible {
    /// The name in JSON and in metric labels. It never changes, even if the case is renamed.
    var wireName: String { get }
    var displayName: String { get }
}

extension DisplayNamed {
    public var description: String { wireName }

    /// Returns the display name for a wire name. A name from a later release is returned as it is.
    public static func displayName(for name: String) -> String {
        allCases.first { $0.wireName == name }?.displayName ?? name
    }
}

extension OperationRecord.Kind: DisplayNamed {
    public var wireName: String {
        switch self {
        case .replaceReplica: "replaceReplica"
        case .replaceNode: "replaceNode"
        case .drain: "drain"
        case .transfer: "transfer"
        case .split: "split"
        case .move: "move"
        case .merge: "merge"
        case .addReplica: "addReplica"
        case .rebalance: "rebalance"
        case .backup: "backup"
        case .verifyBackup: "verifyBackup"
        case .restore: "restore"
        case .revive: "revive"
        case .backupData: "backupData"
        case .verifyData: "verifyData"
        case .restoreTable: "restoreTable"
        case .drill: "drill"
        case .reconcile: "reconcile"
        case .swapTables: "swapTables"
        case .verifyTables: "verifyTables"
        case .decommission: "decommission"
        case .alterTables: "alterTables"
        }
    }

    /// The display name, such as `replace replica` or `move`.
    public var displayName: String {
        switch self {
        case .replaceReplica: "replace replica"
        case .replaceNode: "replace node"
        case .addReplica: "add replica"
        case .verifyBackup: "verify"
        case .reconcile: "reconcile shards"
        case .backupData: "data backup"
        case .verifyData: "verify data backup"
        case .restoreTable: "restore table"
        case .swapTables: "swap tables"
        case .verifyTables: "verify tables"
        case .alterTables: "alter tables"
        case .drain, .transfer, .split, .move, .merge, .rebalance, .backup, .restore, .drill,
            .revive, .decommission:
            wireName
        }
    }
}

extension OperationRecord.Step: DisplayNamed {
    public var wireName: String {
        switch self {
        case .creating: "creating"
        case .adding: "adding"
        case .catchingUp: "catchingUp"
        case .swapping: "swapping"
        case .retracting: "retracting"
        case .moving: "moving"
        case .done: "done"
        case .cancelled: "cancelled"
        case .failed: "failed"
        case .proposed: "proposed"
        case .forming: "forming"
        case .splitting: "splitting"
        case .switching: "switching"
        case .declining: "declining"
        case .copying: "copying"
        case .verifying: "verifying"
        case .finishing: "finishing"
        case .merging: "merging"
        case .writing: "writing"
        case .reading: "reading"
        case .naming: "naming"
        }
    }

    /// The display name, such as `catching up` or `handing over`.
    public var displayName: String {
        switch self {
        case .creating: "creating the replica"
        case .adding: "adding the replica"
        case .catchingUp: "catching up"
        case .swapping: "swapping replicas"
        case .retracting: "removing the replica"
        case .forming: "preparing"
        case .switching: "handing over"
        case .declining: "undoing the hand-over"
        case .verifying: "comparing replicas"
        case .finishing: "finishing the copy"
        case .naming: "claiming the table name"
        case .splitting, .merging, .moving, .done, .cancelled, .failed, .proposed, .copying,
            .writing, .reading:
            wireName
        }
    }

    /// The step as the end of a sentence such as `operation 17 is done`: for example `is done` or `has failed`.
    public var predicate: String { self == .failed ? "has failed" : "is \(displayName)" }
}

extension SpaceShortage {
    public func description(of group: GroupID, on node: String) -> String {
        "the copy of group \(group) does not fit on \(node): it needs \(quantity(neededBytes)), "
            + "and the disk has room for \(quantity(availableBytes))"
    }
}
