import KVBase
import ShardCore

/// What an operator asks for.
public enum OperationRequest: Hashable, Sendable {
    /// Replaces the node's replica of `group`, or all its replicas if `group` is nil. `with` names the target node. If
    /// an operator chose the target (`isNamed`), rather than a plan or a rule, the replica may use the space that
    /// `disks.reserved` keeps free.
    case replace(node: String, group: GroupID?, with: String?, isNamed: Bool = true)
    /// Adds a replica to an under-replicated group. `on` names the target node. If an operator chose it (`isNamed`),
    /// the replica may use the space that `disks.reserved` keeps free.
    case addReplica(GroupID, on: String?, isNamed: Bool = true)
    /// Recovers a group that has permanently lost its majority. `from` names the node whose log is kept.
    case revive(GroupID, from: String?)
    /// Lets nodes delete the replicas that an unsafe quorum recovery dropped from the group.
    case release(GroupID)
    case drain(node: String)
    /// Empties the nodes, none of which receives the replicas of another.
    case decommission(nodes: [String])
    /// Lets a drained node receive replicas again.
    case endDrain(node: String)
    case transfer(GroupID, node: String)
    /// Balances replicas, leaders, data and load across the cluster, one step at a time.
    case rebalance
    /// Writes the outstanding changes and a snapshot to the metadata backup.
    case backup
    /// Reads every object of the metadata backup.
    case verifyBackup
    /// Waits until every write that was acknowledged earlier is in the data backup.
    case backUpData
    /// Reads every object of the data backup.
    case verifyData
    /// Restores a table from the data backup.
    case restoreTable(RestoreRequest)
    /// Restores a table's backup and compares it with the live table. Nil selects the table whose last drill is oldest.
    case drill(table: String?)
    /// Exchanges the names of two tables.
    case swapTables(String, String)
    /// Changes the engine or the replica count of tables, by moving their shards.
    case alterTables(AlterationRequest)
    /// Compares the replicas of a table, or of all tables for nil, and checks the collections.
    case verifyTables(String?)
    case split(SplitRequest)
    /// Moves a shard to another group. With `forcesCopy`, it is copied even if it could be handed over.
    case move(ShardID, to: MoveTarget, forcesCopy: Bool = false)
    /// Merges the shard with its right neighbour.
    case merge(ShardID, forcesCopy: Bool = false)
    case cancel(OperationID)
    case pause(OperationID)
    case resume(OperationID)
    /// Undoes an operation: a running one is cancelled, and a finished move is moved back.
    case reverse(OperationID)
    /// Starts an operation that a rule has proposed.
    case apply(OperationID)
    /// Changes a runtime setting. The value `default` resets it.
    case configure(name: String, value: String)
    case api(APIChange)
    case quota(QuotaChange)
    case colocation(ColocationChange)
    /// Sets the node's share of replicas relative to other nodes. With 0 it receives none.
    case setWeight(node: String, weight: UInt8)
    /// Puts a node that holds nothing into the spare pool, or takes it out.
    case setSpare(node: String, Bool)
    /// Removes a stopped node that holds no replicas from the cluster.
    case removeNode(String)
    case removeRouter(String)
    /// Moves leaders off the node and suspends the repair of its replicas, for at most this long.
    case maintenance(node: String, for: Nanoseconds)
    case endMaintenance(node: String)
    case endProbation(node: String)
    /// Finalizes the next format version as soon as its version marker is on all disks. It does not wait for the
    /// daemons in `without`, which must hold no recoverable data.
    case finishUpgrade(without: [String])
}

extension OperationRequest {
    /// Describes the request for the decision log.
    var logDescription: String {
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
        case .alterTables(let request):
            "change of the engine or replicas of \(request.tables.joined(separator: ", ").prefix(140))"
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
        case .api(let change): change.logDescription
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
