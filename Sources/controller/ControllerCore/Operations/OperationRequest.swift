// What operators ask for, and how it reads in the decision log.

import KVBase
import ShardCore

/// What an operator asks for.
public enum OperationRequest: Hashable, Sendable {
    /// Replaces the node's replica of one group, or all its replicas. `with` names the target. If an operator chose
    /// it (`isNamed`), rather than a plan or a rule, it may use the space that `disks.reserved` keeps free.
    case replace(node: String, group: GroupID?, with: String?, isNamed: Bool = true)
    /// Adds a replica to an under-replicated group. `on` and `isNamed` are like `with` and `isNamed` of `replace`.
    case addReplica(GroupID, on: String?, isNamed: Bool = true)
    /// Recovers a group that has permanently lost its majority. `from` names the node whose log is kept.
    case revive(GroupID, from: String?)
    /// The nodes may delete what a revived group went on without.
    case release(GroupID)
    case drain(node: String)
    /// Empties the nodes, none of which receives the replicas of another.
    case decommission(nodes: [String])
    /// The node may hold replicas again.
    case endDrain(node: String)
    case transfer(GroupID, node: String)
    /// Evens out what nodes and groups hold and do, step by step.
    case rebalance
    /// Stores everything, and a snapshot of it, in the backup of the metadata.
    case backup
    /// Reads every object of the backup.
    case verifyBackup
    /// Waits until every write that was acknowledged earlier is in the data backup.
    case backUpData
    /// Reads every object of that backup.
    case verifyData
    /// Restores a table from the data backup.
    case restoreTable(RestoreRequest)
    /// Compares a table's backup with the live table. Without a name, it is the table that was tried longest ago.
    case drill(table: String?)
    /// The two tables exchange their names.
    case swapTables(String, String)
    /// Compares the replicas of a table and checks its collections; nil: of all tables.
    case verifyTables(String?)
    case split(SplitRequest)
    /// `forcesCopy`: the shard is copied even if it could be handed over.
    case move(ShardID, to: MoveTarget, forcesCopy: Bool = false)
    /// The shard takes in its right neighbour.
    case merge(ShardID, forcesCopy: Bool = false)
    case cancel(OperationID)
    case pause(OperationID)
    case resume(OperationID)
    /// Takes back what the operation did: one under way is cancelled, a move that is done goes back.
    case reverse(OperationID)
    /// Starts what a rule proposed.
    case apply(OperationID)
    /// A setting that can be changed at run time; `default` goes back to its default.
    case configure(name: String, value: String)
    case api(APIChange)
    case quota(QuotaChange)
    case colocation(ColocationChange)
    /// How many replicas a node takes in comparison with others; 0 for none.
    case setWeight(node: String, weight: UInt8)
    /// Puts a node that holds nothing into the spare pool, or takes it out.
    case setSpare(node: String, Bool)
    /// Forgets a node that holds nothing and does not run.
    case removeNode(String)
    case removeRouter(String)
    /// Leaders leave the node and repair leaves its replicas alone, for so long at most.
    case maintenance(node: String, for: Nanoseconds)
    case endMaintenance(node: String)
    case endProbation(node: String)
    /// The next level comes into force as soon as the disks are marked. Not waited for are the daemons of these
    /// names, which must hold no data that could be saved.
    case finishUpgrade(without: [String])
}

extension OperationRequest {
    /// For the decision log.
    var words: String {
        switch self {
        case .replace(let node, nil, _, _): "replace \(node)"
        case .replace(let node, let group?, _, _): "replace \(node) in group \(group)"
        case .addReplica(let group, _, _): "an additional replica of group \(group)"
        case .revive(let group, _): "unsafe quorum recovery of group \(group)"
        case .release(let group): "release of the retained replicas of group \(group)"
        case .drain(let node): "drain \(node)"
        case .decommission(let nodes):
            "decommission of \(nodes.joined(separator: ", ").prefix(140))"
        case .endDrain(let node): "the end of the drain of \(node)"
        case .transfer(let group, let node): "transfer of group \(group) to \(node)"
        case .rebalance: "rebalance"
        case .backup: "backup"
        case .verifyBackup: "verification of the backup"
        case .backUpData: "data backup"
        case .verifyData: "verification of the data backup"
        case .restoreTable(let restore):
            "restore of table \(restore.source.name) as \(restore.name)"
        case .drill(let table): "restore drill" + (table.map { " with table \($0)" } ?? "")
        case .swapTables(let name, let other): "swap of tables \(name) and \(other)"
        case .verifyTables(let name):
            "verification of " + (name.map { "table \($0.prefix(140))" } ?? "all tables")
        case .split(let split): "split of table \(split.table)"
        case .move(let shard, _, _): "move of shard \(shard)"
        case .merge(let shard, _): "merge of shard \(shard)"
        case .cancel(let id): "cancel of operation \(id)"
        case .pause(let id): "pause of operation \(id)"
        case .resume(let id): "resumption of operation \(id)"
        case .reverse(let id): "reversal of operation \(id)"
        case .apply(let id): "application of operation \(id)"
        case .configure(let name, let value): "\(name) = \(value)"
        case .api(let change): change.words
        case .quota(let change): "change of the quota of \(change.subject.description.prefix(140))"
        case .colocation: "change of colocation"
        case .setWeight(let node, let weight): "weight \(weight) of \(node)"
        case .setSpare(let node, let isSpare): "\(node) as \(isSpare ? "a spare" : "no spare")"
        case .removeNode(let node): "removal of \(node)"
        case .removeRouter(let name): "removal of router \(name.prefix(140))"
        case .maintenance(let node, _): "maintenance of \(node)"
        case .endProbation(let node): "the end of the probation of \(node)"
        case .endMaintenance(let node): "the end of the maintenance of \(node)"
        case .finishUpgrade: "finalization of the upgrade"
        }
    }
}
