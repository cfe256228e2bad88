// Quorum tables in metadata that is rebuilt from the placements that replicas report.

import Cryptography
import KVBase
import QuorumCore
import ShardCore
import Testing

@testable import ControllerCore
@testable import MetadataRecovery

@Suite struct QuorumTableRecoveryTests {
    private static let (group, new) = (GroupID(1), ReplicaID(4))
    private static let table = Table(
        id: TableID(1), name: "q", partitioning: .hash(virtualRanges: 2), engine: .lsm, replicas: 3,
        state: .active, quorum: QuorumPolicy())
    private static let shard = Shard(
        id: ShardID(1), table: table.id, range: .all, group: group, epoch: Epoch(1), state: .active)
    private static let first = QuorumPlacement(
        epoch: Epoch(1), owners: [1, 2, 3].map { ReplicaID($0) }, hintReplicas: [])
    private static let filling = first.filling(new, for: ReplicaID(3))

    /// Node N has replica N, which reports the Nth of `placements`, or none if that is nil.
    private func recover(_ placements: [QuorumPlacement?]) throws -> (
        state: DurableState, kinds: Set<String>
    ) {
        let nodes = (UInt32(1)...4).map {
            Node(
                id: NodeID($0), name: "n\($0)", rpcAddress: "n\($0):1", adminAddress: "", zone: "",
                isSpare: false, diskCount: 1)
        }
        let members = nodes.map {
            Placement(replica: ReplicaID($0.id.rawValue), node: $0.id, disk: 0)
        }
        let mapped = Group(
            id: Self.group, engine: .lsm, placements: members, state: .active, isRaftGroup: false)
        let held = ShardInventory(
            shard: Self.shard, partitioning: Self.table.partitioning, ownership: .owned)
        let inventories = placements.enumerated().map { index, placement in
            var replica = ReplicaInventory(
                group: Self.group, replica: members[index].replica, engine: .lsm, disk: 0,
                isServing: true, term: Term(1), applied: .none, voters: [members[index]],
                learners: [], shards: [held])
            (replica.isLeaderless, replica.placements) = (true, placement.map { [$0] } ?? [])
            var inventory = NodeInventory(
                cluster: 7, node: nodes[index], controllerTerm: Term(3), isControlled: false,
                mapRevision: Revision(3 << 32), nodes: nodes, tables: [Self.table], groups: [mapped]
            )
            inventory.replicas = [replica]
            return inventory
        }
        let recovered = try MetadataRecovery.recover(
            older: [], revision: .none, term: Term(5_000_000), inventories: inventories, clock: 1,
            origin: "a test",
            request: .init(
                caller: "", verb: "recover", arguments: "{}", version: "", hash: SHA256.digest))
        #expect(recovered.controllerTerm > Term(5_000_000))
        return (
            try DurableState(MetadataSnapshot(revision: .none, records: recovered.records)),
            Set(recovered.findings.map(\.kind))
        )
    }

    @Test func anUnchangedTableKeepsItsPlacement() throws {
        let (state, kinds) = try recover([Self.first, Self.first, Self.first])
        #expect(state.tables == [Self.table] && state.shards == [Self.shard])
        #expect(state.owners.map(\.placement) == [Self.first] && !kinds.contains("incomplete"))
    }

    @Test(arguments: [false, true])
    func aReplacementEndsWithTheOwnersThatServeReads(isSwitched: Bool) throws {
        let newest = isSwitched ? Self.filling.switched() : Self.filling
        let (state, kinds) = try recover([Self.first, newest, Self.filling, Self.filling])
        let placement = try #require(state.owners.first?.placement)
        #expect(placement.sets == [newest.readers] && placement.epoch > newest.epoch)
        #expect(state.groups.flatMap(\.members).map(\.replica) == newest.readers)
        #expect(state.retired.map(\.replica) == [isSwitched ? ReplicaID(3) : Self.new])
        #expect(!kinds.contains("incomplete"))
    }

    @Test func aRevertedControllersStateIsNotTheNewest() {
        let states = [(6, 51), (5, 100), (1_000_006, 7)].map {
            MetadataRecovery.recency(term: Term(UInt64($0.0)), revision: Revision(UInt64($0.1)))
        }
        let isOrdered = states[0] < states[1] && states[1] < states[2]
        #expect(isOrdered)
    }

    @Test func oneOwnerOfThreeConfirmsNothing() throws {
        let (state, kinds) = try recover([Self.first])
        #expect(kinds.contains("incomplete") && state.owners.map(\.placement) == [Self.first])
    }

    @Test func aTableWithoutPlacementsIsOmitted() throws {
        let (state, kinds) = try recover([Self.first, Self.first, nil])
        #expect(kinds.contains("incomplete") && state.tables.isEmpty && state.groups.isEmpty)
    }
}
