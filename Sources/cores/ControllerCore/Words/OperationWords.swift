// Display names of operation kinds and steps. Machine-readable output uses the case names.

import KVBase
import ShardCore

/// An enum whose cases have a display name as well as a machine-readable one.
public protocol DisplayNamed: CaseIterable {
    var words: String { get }
}

extension DisplayNamed {
    /// Of a case as programs get it; one of a later version stays as it is.
    public static func words(for name: String) -> String {
        allCases.first { "\($0)" == name }?.words ?? name
    }
}

extension OperationRecord.Kind: DisplayNamed {
    /// `replace replica`, `move`.
    public var words: String {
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
        case .drain, .transfer, .split, .move, .merge, .rebalance, .backup, .restore, .drill,
            .revive:
            "\(self)"
        }
    }
}

extension OperationRecord.Step: DisplayNamed {
    /// `catching up`, `handing over`.
    public var words: String {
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
            "\(self)"
        }
    }

    /// What follows `operation 17`: `is done`, `has failed`.
    public var predicate: String { self == .failed ? "has failed" : "is \(words)" }
}

extension SpaceShortage {
    public func description(of group: GroupID, on node: String) -> String {
        "the copy of group \(group) does not fit on \(node): it needs \(quantity(neededBytes)), "
            + "and the disk has room for \(quantity(availableBytes))"
    }
}
