// The shard commands of docs/internals/migration.md, sent one by one.

import ClusterSimulator
import KVBase
import NodeCore
import ShardCore
import SimulatedHosts
import Testing

/// Groups 1 and 2 on three nodes. Table `t` starts as one shard in group 1, at epoch 1. Commands refer to that shard,
/// which is the lower half after a split.
final class ShardScript {
    struct Variant: CustomTestStringConvertible {
        var engine: EngineKind
        var isSlow = false

        var testDescription: String { "\(engine)" + (isSlow ? ", slow" : "") }
    }

    static let shard = ShardID(1)
    static let upperHalf = ShardID(2)

    let cluster: TestCluster
    let controller: ScriptedController
    private let process: SimulatedProcess
    private let table: Table
    private var groups: [Group] = []
    private var splitKey: Bytes?

    init(_ variant: Variant, partitioning: Partitioning = .range) throws {
        cluster = try TestCluster(
            engine: variant.engine, spares: 0, hasController: false,
            nodeSettings: ["copy.rate": variant.isSlow ? "128KiB" : "64MiB"])
        let address = cluster.simulation.controllerAddresses[0]
        process = cluster.simulation.controllerProcesses[0]
        controller = try process.start { try ScriptedController(loop: $0, address: address) }
        table = Table(
            id: TableID(1), name: "t", partitioning: partitioning, engine: variant.engine,
            replicas: 3, state: .active)
        try cluster.wait("three nodes") { controller.heartbeats.count == 3 }
        groups = (1...2).map { (group: UInt32) in
            let placements = (1...3).map {
                Placement(replica: ReplicaID(10 * group + $0), node: NodeID($0), disk: 0)
            }
            return Group(
                id: GroupID(group), engine: variant.engine, placements: placements, state: .active)
        }
        process.perform { controller.publish(groups.map(MapChange.group)) }
        for (index, group) in groups.enumerated() {
            for member in group.placements {
                _ = try send(.createReplica(group, member.replica), to: member.node)
            }
            let leader = group.placements[index]
            _ = try send(.nominate(group.id, leader.replica, Term(1)), to: leader.node)
        }
        try sendToLeader(.createShard(record(1, epoch: 1), partitioning))
        publish(1, epoch: 1)
        try cluster.poll("the router") {
            (try? cluster.pipeline([["KV.TABLES"]]))?[0].strings == ["t"]
        }
    }

    // MARK: Commands

    func publish(_ group: UInt32, epoch: UInt32) {
        var records =
            groups.map(MapChange.group) + [.table(table), .shard(record(group, epoch: epoch))]
        if let splitKey {
            var upper = record(1, epoch: 2)
            (upper.id, upper.range) = (Self.upperHalf, KeyRange(start: splitKey, end: nil))
            records.append(.shard(upper))
        }
        process.perform { controller.publish(records) }
    }

    /// Splits the initial shard, and publishes both halves at epoch 2.
    func split(at key: Bytes) throws {
        try run(1, .split(Self.shard, Epoch(1), at: key, into: Self.upperHalf))
        splitKey = key
        publish(1, epoch: 2)
    }

    /// Undoes `split`, which gives epoch 3.
    func merge() throws {
        try run(1, .merge(Self.shard, Epoch(2), with: Self.upperHalf, at: Epoch(2)))
        splitKey = nil
    }

    /// Returns the floor for the activation.
    func fence(_ group: UInt32, epoch: UInt32) throws -> Sequencer {
        try run(group, .fence(Self.shard, Epoch(epoch), to: GroupID(3 - group))).floor
    }

    func activation(_ group: UInt32, epoch: UInt32, from source: GroupID, floor: Sequencer)
        -> ShardCommand
    {
        .activate(record(group, epoch: epoch), table.partitioning, from: source, floor: floor)
    }

    /// Fences the other group, activates `group` at `epoch`, and publishes that.
    func switchOwner(to group: UInt32, epoch: UInt32) throws {
        let floor = try fence(3 - group, epoch: epoch - 1)
        try run(group, activation(group, epoch: epoch, from: GroupID(3 - group), floor: floor))
        publish(group, epoch: epoch)
    }

    /// Repeats the command until the copy is complete.
    func finish(_ group: UInt32, epoch: UInt32) throws {
        try run(group, .finish(Self.shard, Epoch(epoch)))
    }

    func release(_ group: UInt32, epoch: UInt32) throws {
        try run(group, .release(Self.shard, Epoch(epoch)))
    }

    func holdCopy(_ group: UInt32) throws {
        try sendToLeader(.holdCopy(GroupID(group), Self.shard))
    }

    /// Compares the digests of all replicas. Returns the number of records.
    @discardableResult func verify(_ group: UInt32, epoch: UInt32) throws -> Int {
        var digests: [ShardDigest] = []
        var earlier: LogIndex?
        func hasAllDigests() -> Bool {
            digests = controller.heartbeats.values.flatMap(\.digests).filter {
                $0.group == GroupID(group) && $0.shard == Self.shard && $0.epoch == Epoch(epoch)
                    && $0.index != earlier
            }
            return digests.count == 3 && Set(digests.map(\.index)).count == 1
        }
        if hasAllDigests() { earlier = digests[0].index }
        try run(group, .verify(Self.shard, Epoch(epoch)))
        try cluster.poll("the digests of epoch \(epoch)", until: hasAllDigests)
        #expect(Set(digests.map { [$0.digest, $0.records] }).count == 1)
        return Int(digests[0].records)
    }

    @discardableResult func run(_ group: UInt32, _ command: ShardCommand) throws -> CommandOutcome {
        try sendToLeader(.shard(GroupID(group), command))
    }

    /// The leader's error for a single attempt.
    func error(_ group: UInt32, _ command: ShardCommand) throws -> ErrorCode? {
        try sendToLeader(.shard(GroupID(group), command)) { $0?.code != .notLeader }.error?.code
    }

    // MARK: Reports

    func copy(epoch: UInt32) -> CopyReport? {
        controller.nodes.flatMap { controller.heartbeats[$0.id]?.copies ?? [] }.first {
            $0.epoch == Epoch(epoch)
        }
    }

    /// From the group's own state, which heartbeats report only later.
    func isCopying(_ group: UInt32) -> Bool {
        let state = cluster.simulation.replicaInvariants.state(of: GroupID(group))
        guard case .importing(_, _, let cursor) = state?.shards[Self.shard]?.phase else {
            return false
        }
        return cursor != nil
    }

    func isCopied(epoch: UInt32) -> Bool { copy(epoch: epoch)?.isWhole == true }

    func waitForCopy(epoch: UInt32) throws {
        try cluster.poll("the copy of epoch \(epoch)") { isCopied(epoch: epoch) }
    }

    private func record(_ group: UInt32, epoch: UInt32) -> Shard {
        Shard(
            id: Self.shard, table: table.id, range: KeyRange(start: [], end: splitKey),
            group: GroupID(group), epoch: Epoch(epoch), state: .active)
    }

    /// Tries the nodes in turn until one gives an acceptable outcome.
    @discardableResult private func sendToLeader(
        _ action: NodeCommand.Action,
        accepting isAcceptable: (DatabaseError?) -> Bool = { $0 == nil }
    ) throws -> CommandOutcome {
        var outcome: CommandOutcome?
        try cluster.poll("\(action)") {
            try controller.nodes.contains { node in
                outcome = try send(action, to: node.id)
                return outcome.map { isAcceptable($0.error) } ?? false
            }
        }
        return try #require(outcome)
    }

    /// Nil if the node is down.
    private func send(_ action: NodeCommand.Action, to node: NodeID) throws -> CommandOutcome? {
        guard let id = process.perform({ controller.send(action, to: node) }) else { return nil }
        try cluster.wait("the outcome of \(action)") {
            controller.outcomes[id] != nil || !controller.isConnected(node)
        }
        return controller.outcomes[id]
    }
}
