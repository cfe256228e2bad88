// Metadata rebuilt from an older state and from what simulated groups hold.

import ClusterReports
import Cryptography
import FleetCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import TestKit
import Testing
import ValueCore

@testable import ControllerCore
@testable import ControllerKit
@testable import MetadataRecovery

extension ClusterSimulation {
    /// What the nodes that run answer.
    func holdings(mapRevision: Revision = .none) -> [NodeInventory] {
        nodes.filter { $0.isRunning && $0.id != .none }.map { node in
            var inventory = NodeInventory(
                cluster: node.cluster,
                node: Node(
                    id: node.id, name: node.name, rpcAddress: "\(node.name):7000",
                    adminAddress: "\(node.name):7001", zone: node.zone, isSpare: node.isSpare,
                    diskCount: 2),
                controllerTerm: node.seenControllerTerm, isControlled: false,
                mapRevision: mapRevision, nodes: [], tables: [], groups: [])
            if mapRevision != .none {
                inventory.nodes = Array(follower.nodes.elements)
                inventory.tables = Array(follower.tables.elements)
            }
            inventory.replicas = node.replicas.map { replica($0) }
            return inventory
        }
    }

    private func replica(_ replica: SimulatedReplica) -> ReplicaInventory {
        let group = fleet.groups[replica.group]
        return ReplicaInventory(
            group: replica.group, replica: replica.id, engine: replica.engine, disk: 0,
            isServing: group?.leader == replica.id, term: replica.log.term,
            applied: group?.index ?? .none,
            voters: (group?.voters ?? []).map(\.replica).sorted().map { voter in
                Placement(
                    replica: voter, node: nodes.first { $0.holds(voter) }?.id ?? .none, disk: 0)
            },
            learners: group?.learners.map(\.place.replica) ?? [],
            shards: states[replica.group]?.state.inventories ?? [])
    }

    /// All controllers are lost. What they had sent still arrives.
    func loseControllers() {
        crashController()
        run(for: .milliseconds(4))
    }

    /// New controllers begin with what was recovered from `older`.
    func rebuild(
        from older: MetadataSnapshot, inventories: [NodeInventory]? = nil
    ) throws -> RecoveredMetadata {
        let recovered = try MetadataRecovery.recover(
            older: older.records, revision: older.revision,
            inventories: inventories ?? self.holdings(),
            clock: 1_800_000_000_000, origin: "a test", request: .test)
        #expect(!recovered.findings.contains { $0.kind == "refused" }, "\(recovered.findings)")
        var rebuilt = SimulatedStore()
        var transaction = MetadataTransaction()
        for record in recovered.records {
            transaction.changes.append(.put(key: record.key, value: record.value, lease: .none))
        }
        _ = rebuilt.commit(transaction)
        #expect(rebuilt.violations == [], "\(recovered.findings)")
        store = rebuilt
        return recovered
    }
}

extension MetadataRecovery.Request {
    fileprivate static let test = MetadataRecovery.Request(
        caller: "alice@host", verb: "restore", arguments: "{}", version: "0.2.0",
        hash: SHA256.digest)
}

@Suite(.simulation) struct MetadataRecoveryTests {
    /// Three tables on two groups, a spare; then the older state is taken.
    static func cluster(seed: UInt64) -> (ClusterSimulation, MetadataSnapshot) {
        let simulation = ShardOperationTests.cluster(
            seed: seed, ShardOperationTests.options(nodes: 4, spares: 1))
        simulation.request(1_001, ControllerSimulationTests.create("gone"))
        simulation.run(for: .milliseconds(500))
        return (simulation, simulation.store.snapshot)
    }

    static func expectUniqueIDs(
        _ simulation: ClusterSimulation, above older: MetadataSnapshot
    ) throws {
        let old = try DurableState(older)
        let new = simulation.store.durable
        #expect(new.ids.shard > old.ids.shard + MetadataRecovery.shardJump - 1)
        #expect(new.ids.replica >= old.ids.replica + MetadataRecovery.idJump)
        #expect(new.term.rawValue > old.term.rawValue + MetadataRecovery.termJump - 1)
        #expect(new.nextOperation >= old.nextOperation + MetadataRecovery.idJump)
    }

    @Test func anOlderStateFollowsWhatTheGroupsDidSince() throws {
        let (simulation, older) = Self.cluster(seed: 1)
        simulation.operate(
            1, .split(SplitRequest(table: "t", at: Bytes("f".utf8), to: .group(GroupID(2)))))
        simulation.run(for: .seconds(2))
        simulation.operate(2, .move(ShardID(1), to: .any))
        simulation.run(for: .seconds(2))
        simulation.operate(3, .merge(ShardID(1)))
        simulation.run(for: .seconds(2))
        let victim = try #require(
            simulation.store.durable.groups.first?.group.placements.first?.node)
        let name = try #require(simulation.nodes.first { $0.id == victim }?.name)
        simulation.operate(4, .replace(node: name, group: nil, with: nil))
        simulation.run(for: .seconds(5))
        simulation.request(1_002, ControllerSimulationTests.create("new"))
        simulation.request(1_003, .drop(name: "gone"))
        simulation.run(for: .seconds(2))
        let truth = simulation.store.durable
        #expect(truth.operations.allSatisfy { $0.step == .done }, "\(simulation.log.suffix(30))")

        simulation.loseControllers()
        let book = Revision(truth.term.rawValue << 32 + 99)
        let recovered = try simulation.rebuild(
            from: older, inventories: simulation.holdings(mapRevision: book))
        #expect(recovered.unconfirmed == [])
        #expect(recovered.findings.allSatisfy { $0.kind == "changed" }, "\(recovered.findings)")
        #expect(recovered.findings.contains { $0.text.contains("table gone") })
        simulation.run(for: .seconds(20))
        let state = simulation.store.durable
        #expect(state.shards == truth.shards)
        #expect(state.tables == truth.tables)
        let places = state.groups.map {
            $0.group.placements.map { [$0.replica.rawValue, $0.node.rawValue] }
        }
        #expect(
            places
                == truth.groups.map {
                    $0.group.placements.map { [$0.replica.rawValue, $0.node.rawValue] }
                })
        try Self.expectUniqueIDs(simulation, above: older)
        ControllerSimulationTests.expectConverged(simulation, "\(simulation.log.suffix(30))")
    }

    /// Every moment of a split, a move and a merge: what was under way goes on, or never began.
    @Test(arguments: 0..<60) func whateverIsUnderWayIsSeenThrough(time: UInt64) throws {
        let (simulation, older) = Self.cluster(seed: 100 + time)
        simulation.operate(
            1, .split(SplitRequest(table: "t", at: Bytes("f".utf8), to: .group(GroupID(2)))))
        simulation.operate(2, .move(ShardID(2), to: .group(GroupID(1))))
        simulation.run(for: .milliseconds(time * 7))
        if time % 3 == 0 { simulation.operate(3, .cancel(OperationID(2))) }
        simulation.run(for: .milliseconds(time % 5))
        let comment: Comment = "moment \(time)"
        simulation.loseControllers()
        _ = try simulation.rebuild(from: time % 2 == 0 ? older : simulation.store.snapshot)
        simulation.run(for: .seconds(20))
        ControllerSimulationTests.expectConverged(simulation, comment)
    }

    /// A replacement that had come as far as it had.
    @Test(arguments: 0..<30) func aReplacementUnderWayLeavesNothingBehind(time: UInt64) throws {
        let (simulation, older) = Self.cluster(seed: 300 + time)
        let placement = try #require(
            simulation.store.durable.groups.first?.group.placements.first)
        let name = try #require(simulation.nodes.first { $0.id == placement.node }?.name)
        simulation.operate(1, .replace(node: name, group: GroupID(1), with: nil))
        simulation.run(for: .milliseconds(time * 40))
        simulation.loseControllers()
        _ = try simulation.rebuild(from: older)
        simulation.run(for: .seconds(30))
        ControllerSimulationTests.expectConverged(simulation, "moment \(time)")
    }

    @Test func aNodeThatWasBeingEmptiedIsFreeAgain() throws {
        let (simulation, _) = Self.cluster(seed: 7)
        let groups = simulation.store.durable.groups.map(\.group)
        let names = [0, 1].compactMap { index in
            simulation.nodes.first { $0.id == groups[0].placements[index].node }?.name
        }
        // The first is emptied and stays held; the second is being emptied.
        simulation.operate(1, .replace(node: names[0], group: nil, with: nil))
        simulation.run(for: .seconds(10))
        simulation.operate(2, .replace(node: names[1], group: nil, with: nil))
        simulation.run(for: .milliseconds(50))
        let older = simulation.store.snapshot
        #expect(simulation.store.durable.held.count == 2)
        simulation.loseControllers()
        _ = try simulation.rebuild(from: older)
        #expect(
            simulation.store.durable.held
                == [simulation.nodes.first { $0.name == names[0] }?.id])
    }

    @Test func aBackupThatHoldsItsOwnMakingIsDone() throws {
        let (simulation, _) = Self.cluster(seed: 6)
        simulation.operate(1, .backup)
        simulation.run(for: .milliseconds(50))
        let older = simulation.store.snapshot
        #expect(simulation.store.durable.operations.last?.step == .writing)
        simulation.loseControllers()
        _ = try simulation.rebuild(from: older)
        let operations = simulation.store.durable.operations
        let record = try #require(operations.last { $0.kind == .backup })
        #expect(record.step == .done)
        let decision = try #require(
            simulation.store.durable.decisions.last { $0.operation == record.id })
        #expect(decision.text.contains("is done: the metadata was restored"))
        // And the restore itself is the last thing that happened.
        let restore = try #require(operations.last)
        #expect(restore.kind == .restore && restore.isFinished)
        #expect(Golden.mismatch(restore.outcome, "outcome") == nil)
    }

    @Test func nodesAloneAreEnough() throws {
        let (simulation, _) = Self.cluster(seed: 7)
        simulation.operate(1, .split(SplitRequest(table: "t", at: Bytes("f".utf8))))
        simulation.run(for: .seconds(3))
        let truth = simulation.store.durable
        simulation.loseControllers()
        let recovered = try simulation.rebuild(
            from: MetadataSnapshot(revision: .none, records: []),
            inventories: simulation.holdings(mapRevision: Revision(1 << 32 + 5)))
        #expect(recovered.findings.allSatisfy { $0.kind == "changed" }, "\(recovered.findings)")
        simulation.run(for: .seconds(10))
        let state = simulation.store.durable
        #expect(state.tables == truth.tables)
        #expect(state.shards == truth.shards)
        #expect(state.cluster == truth.cluster)
        ControllerSimulationTests.expectConverged(simulation, "recovered")
    }

    /// What fills the places of those that nobody has is new, and replaces none that is there.
    @Test func aLostGroupCostsNoShardsOfOthers() throws {
        let (simulation, older) = Self.cluster(seed: 10)
        let shards = simulation.store.durable.shards
        let left = shards.filter { $0.group == GroupID(1) }
        #expect(!left.isEmpty && left.count < shards.count)
        simulation.loseControllers()
        var inventories = simulation.holdings(mapRevision: Revision(1 << 40))
        for index in inventories.indices {
            inventories[index].replicas.removeAll { $0.group != GroupID(1) }
        }
        let recovered = try MetadataRecovery.recover(
            older: [], revision: older.revision, inventories: inventories, clock: 1,
            origin: "a test",
            request: .test)
        let state = try DurableState(
            MetadataSnapshot(revision: .none, records: recovered.records))
        for shard in left {
            #expect(state.shards.first { $0.id == shard.id }?.range == shard.range)
        }
    }

    /// Its shard is there, and its name is still that of the hash, which an active table would hide.
    @Test func aTableThatHasNotTakenItsHashYetHidesNothing() throws {
        let simulation = ClusterSimulation(seed: 9)
        simulation.run(for: .seconds(3))
        simulation.request(1, ControllerSimulationTests.create(Table.keyspace))
        simulation.run(for: .seconds(1))
        let older = simulation.store.snapshot
        let hash = NewValue(kind: .hash, content: [1, 2, 0x61, 0x31])
        simulation.names["user:1"] = hash
        simulation.request(2, .grow(name: "user:1"))
        let shard = ShardID(2)
        simulation.run(for: .seconds(1)) {
            simulation.states.values.contains { $0.state.shards[shard] != nil }
        }
        // The claim does not arrive.
        simulation.lostPerMille = 1_000
        simulation.run(for: .milliseconds(50)) {
            simulation.follower.tables.elements.contains { $0.name == "user:1" }
        }
        simulation.loseControllers()
        simulation.lostPerMille = 0
        let book = Revision(simulation.store.durable.term.rawValue << 32 + 99)
        let inventories = simulation.holdings(mapRevision: book)
        #expect(inventories.first?.tables.map(\.state) == [.active, .creating])
        _ = try simulation.rebuild(from: older, inventories: inventories)
        simulation.run(for: .seconds(20))
        #expect(simulation.names["user:1"] == hash)
        #expect(simulation.store.durable.tables.map(\.name) == [Table.keyspace])
        ControllerSimulationTests.expectConverged(simulation, "a hash that is none")
    }

    /// Nobody goes on with the restore, and what there is of the table is not shown as all of it.
    @Test func aTableThatWasBeingRestoredGoes() throws {
        let (simulation, older) = Self.cluster(seed: 12)
        let shard = Shard(
            id: ShardID(900), table: TableID(900), range: .all, group: GroupID(1),
            epoch: Epoch(1), state: .creating)
        let records = ArchivedRecords(cluster: 1, table: TableID(1), recoveryPoint: .zero)
        let outcome = simulation.applyShardCommand(
            .restore(shard, .range, from: records), in: GroupID(1))
        #expect(outcome.error == nil)
        simulation.loseControllers()
        let recovered = try simulation.rebuild(from: older)
        #expect(Golden.mismatch(recovered.findings.map(\.text), "interrupted restore") == nil)
        let table = simulation.store.durable.tables.first { $0.id == shard.table }
        #expect(table?.state == .dropping)
        simulation.run(for: .seconds(20))
        #expect(simulation.states[GroupID(1)]?.state.shards[shard.id] == nil)
        #expect(!simulation.store.durable.tables.contains { $0.id == shard.table })
        ControllerSimulationTests.expectConverged(simulation, "a table that was being restored")
    }

    @Test func aTableThatNobodyCanNameIsKept() throws {
        let (simulation, _) = Self.cluster(seed: 8)
        simulation.loseControllers()
        let recovered = try simulation.rebuild(
            from: MetadataSnapshot(revision: .none, records: []))
        #expect(recovered.findings.contains { $0.kind == "incomplete" && $0.text.contains("name") })
        #expect(
            simulation.store.durable.tables.map(\.name) == ["recovered-1", "recovered-2"])
        #expect(recovered.shards == 3)
        #expect(Golden.mismatch(recovered.findings.map(\.text), "unnamed table") == nil)
    }

    /// Its groups still have it, for some nodes were away while it was dropped.
    @Test func aTableThatWasBeingDroppedIsSaidToBeOne() throws {
        let (simulation, older) = Self.cluster(seed: 8)
        simulation.loseControllers()
        var inventories = simulation.holdings(mapRevision: Revision(1 << 40))
        for index in inventories.indices { inventories[index].tables.removeAll { $0.name == "t" } }
        let recovered = try simulation.rebuild(from: older, inventories: inventories)
        let said = recovered.findings.filter { $0.text.contains("may have been dropped") }
        #expect(said.map(\.kind) == ["changed"] && said.first?.text.contains("table t ") == true)
        #expect(simulation.store.durable.tables.contains { $0.name == "t" })
    }

    /// Fewer replicas than were wanted when the controllers were lost: repair adds the others.
    @Test(arguments: [false, true]) func aGroupThatLacksReplicasGetsThem(hasOlder: Bool) throws {
        let (simulation, older) = Self.cluster(seed: 9)
        let group = try #require(simulation.store.durable.groups.first?.group)
        let lost = try #require(group.placements.last?.replica)
        simulation.loseControllers()
        var inventories = simulation.holdings(mapRevision: Revision(1 << 40))
        for index in inventories.indices {
            inventories[index].replicas.removeAll { $0.replica == lost }
            for replica in inventories[index].replicas.indices {
                inventories[index].replicas[replica].voters.removeAll { $0.replica == lost }
            }
        }
        let recovered = try MetadataRecovery.recover(
            older: hasOlder ? older.records : [], revision: older.revision,
            inventories: inventories,
            clock: 1, origin: "a test", request: .test)
        let state = try DurableState(
            MetadataSnapshot(revision: .none, records: recovered.records))
        let found = try #require(state.groups.first { $0.group.id == group.id })
        #expect(found.group.placements.count == 2 && found.wanted == 3)
    }

    /// A backup may be from before the level rose, and nodes that rose with it write on.
    @Test func theLevelNeverFalls() throws {
        let simulation = ShardOperationTests.cluster(seed: 9, .lowestFormat)
        let older = simulation.store.snapshot
        simulation.loseControllers()
        func level(_ records: [MetadataRecord], of node: UInt8) throws -> FormatVersion? {
            var inventories = simulation.holdings()
            inventories[0].formatVersion = node
            let recovered = try MetadataRecovery.recover(
                older: records, revision: older.revision, inventories: inventories, clock: 1,
                origin: "a test", request: .test)
            guard !recovered.findings.contains(where: { $0.kind == "refused" }) else { return nil }
            let formatUpgrade = try FormatUpgrade { key in
                recovered.records.first { $0.key == key }?.value
            }
            #expect(
                formatUpgrade == FormatUpgrade(formatVersion: formatUpgrade.formatVersion),
                "no upgrade is under way")
            return formatUpgrade.formatVersion
        }
        let (lowest, highest) = (FormatVersion.lowest.rawValue, FormatVersion.highest.rawValue)
        let closing = MetadataRecord(
            key: FormatUpgrade.closingKey, value: Bytes("7".utf8), createRevision: Revision(1),
            modRevision: Revision(1), lease: .none)
        #expect(try level(older.records + [closing], of: lowest) == .lowest)
        #expect(try level(older.records, of: highest) == .highest)
        let mark = FormatVersionMarker(formatVersion: highest, version: "0.6.0")
        let raised = MetadataRecord(
            key: FormatVersionMarker.key, value: mark.encode(), createRevision: Revision(1),
            modRevision: Revision(1), lease: .none)
        let unmarked = older.records.filter { $0.key != raised.key }
        #expect(try level(unmarked + [raised], of: lowest) == .highest)
        #expect(try level(older.records, of: highest + 1) == nil)
    }

    @Test func aGroupThatIsNotHeardIsSaidAndKept() throws {
        let (simulation, older) = Self.cluster(seed: 9)
        let group = try #require(simulation.store.durable.groups.last?.group)
        simulation.loseControllers()
        var inventories = simulation.holdings()
        for index in inventories.indices {
            inventories[index].replicas.removeAll { $0.group == group.id }
        }
        inventories.removeAll { inventory in
            group.placements.contains { $0.node == inventory.node.id }
        }
        let recovered = try MetadataRecovery.recover(
            older: older.records, revision: older.revision, inventories: inventories, clock: 1,
            origin: "a test", request: .test)
        #expect(recovered.unconfirmed.contains(group.id))
        #expect(
            recovered.findings.contains {
                $0.kind == "incomplete" && $0.text.contains("group \(group.id)")
            }, "\(recovered.findings)")
        let state = try DurableState(
            MetadataSnapshot(revision: .none, records: recovered.records))
        // Nothing of it is created anew.
        #expect(state.groups.allSatisfy { $0.isComplete })
        #expect(state.shards.count == 3)
    }

    /// Just started, replicas have applied less than their group has committed: nothing is concluded from
    /// shards that they do not know yet.
    @Test func replicasWithoutALeaderProveNothing() throws {
        let (simulation, older) = Self.cluster(seed: 13)
        simulation.loseControllers()
        var inventories = simulation.holdings()
        for node in inventories.indices {
            for index in inventories[node].replicas.indices {
                inventories[node].replicas[index].isServing = false
                inventories[node].replicas[index].applied = LogIndex(0)
                inventories[node].replicas[index].shards = []
            }
        }
        let recovered = try MetadataRecovery.recover(
            older: older.records, revision: older.revision, inventories: inventories, clock: 1,
            origin: "a test", request: .test)
        #expect(recovered.unconfirmed.count == 2)
        #expect(recovered.findings.count { $0.kind == "incomplete" } == 2, "\(recovered.findings)")
        let state = try DurableState(
            MetadataSnapshot(revision: .none, records: recovered.records))
        #expect(state.shards == (try DurableState(older)).shards)
        #expect(state.tables == (try DurableState(older)).tables)
    }

    @Test func theRestoreStandsInTheAuditLogBehindWhatTheOlderStateHas() throws {
        let (simulation, snapshot) = Self.cluster(seed: 17)
        simulation.loseControllers()
        var older = snapshot.records.filter { $0.key != AuditHead.storeKey }
        var head = AuditHead()
        for number in [UInt64(1), 2] {
            var transaction = MetadataTransaction()
            let entry = AuditEntry(
                after: head, at: number, caller: "bob@host", address: "127.0.0.1:9",
                verb: "table.drop", event: .requested(arguments: "{}"), hash: SHA256.digest)
            transaction.audit(entry, behind: &head)
            transaction.put(AuditHead.storeKey) { head.encode(into: &$0) }
            for case .put(let key, let value, _) in transaction.changes {
                older.removeAll { $0.key == key }
                older.append(
                    MetadataRecord(
                        key: key, value: value, createRevision: snapshot.revision,
                        modRevision: snapshot.revision, lease: .none))
            }
        }
        older.sort { compareBytes($0.key, $1.key) < 0 }
        for (older, first) in [(older, UInt64(3)), ([], 1)] {
            let records = try MetadataRecovery.recover(
                older: older, revision: snapshot.revision, inventories: simulation.holdings(),
                clock: 7, origin: "a test", request: .test
            ).records
            let trail = AuditTrail(
                records.filter { $0.key.starts(with: AuditEntry.storePrefix) },
                head: try AuditHead(records.first { $0.key == AuditHead.storeKey }))
            #expect(trail.fault(since: nil, hash: SHA256.digest) == nil)
            #expect(trail.entries.map(\.number) == Array(1...first + 1))
            let asked = try #require(trail.entries.dropLast().last)
            #expect(asked.caller == "alice@host" && asked.verb == "restore" && asked.at == 7)
            guard case .answered(first, true, let text) = trail.entries.last?.event else {
                Issue.record("\(String(describing: trail.entries.last))")
                continue
            }
            #expect(text.contains("from a test"))
        }
    }

    /// A group that was fenced before it had all the records is giving the shard back.
    @Test(arguments: [false, true]) func aReversalContinuesAsCancelled(isWhole: Bool) throws {
        let (simulation, older) = Self.cluster(seed: 10)
        simulation.loseControllers()
        var inventories = simulation.holdings()
        for node in inventories.indices {
            for index in inventories[node].replicas.indices
            where inventories[node].replicas[index].group == GroupID(1) {
                inventories[node].replicas[index].shards[0].ownership = .fenced(
                    to: GroupID(2), isWhole: isWhole)
            }
        }
        _ = try simulation.rebuild(from: older, inventories: inventories)
        let move = try #require(simulation.store.durable.operations.last { $0.kind == .move })
        #expect(move.step == .switching && move.isCancelled == !isWhole)
    }

    @Test func aShardThatTwoGroupsServeIsRefused() throws {
        let (simulation, older) = Self.cluster(seed: 10)
        simulation.loseControllers()
        var inventories = simulation.holdings()
        let shard = try #require(simulation.states[GroupID(1)]?.state.shards.elements.first)
        for node in inventories.indices {
            for index in inventories[node].replicas.indices
            where inventories[node].replicas[index].group == GroupID(2) {
                inventories[node].replicas[index].shards.append(
                    ShardInventory(
                        shard: shard.shard, partitioning: shard.partitioning, ownership: .owned))
            }
        }
        let recovered = try MetadataRecovery.recover(
            older: older.records, revision: older.revision, inventories: inventories, clock: 1,
            origin: "a test", request: .test)
        #expect(
            recovered.findings.contains {
                $0.kind == "refused" && $0.text.contains("shard \(shard.shard.id)")
            })
    }

    @Test func nodesOfAnotherClusterAndControllersThatActAreRefused() throws {
        let (simulation, older) = Self.cluster(seed: 11)
        var inventories = simulation.holdings()
        inventories[0].cluster += 1
        inventories[1].isControlled = true
        let refused = try MetadataRecovery.recover(
            older: older.records, revision: older.revision, inventories: inventories, clock: 1,
            origin: "a test", request: .test
        ).findings.filter { $0.kind == "refused" }
        #expect(refused.count == 2, "\(refused)")
    }

    /// It was admitted by metadata that is lost, and did not answer when that was rebuilt.
    @Test func aNodeThatTheOlderStateDoesNotKnowIsTakenInWithWhatItHolds() throws {
        let (simulation, older) = Self.cluster(seed: 12)
        let last = simulation.nodes.count - 1
        simulation.wipe(node: last)
        simulation.start(node: last)
        simulation.run(for: .seconds(2))
        let id = simulation.nodes[last].id
        #expect(try DurableState(older).nodes.allSatisfy { $0.id != id })
        simulation.loseControllers()
        let others = simulation.holdings().filter { $0.node.id != id }
        _ = try simulation.rebuild(from: older, inventories: others)
        simulation.run(for: .seconds(5))
        #expect(simulation.nodes[last].id == id && simulation.shells[last].isAdmitted)
        #expect(
            simulation.store.durable.nodes.first { $0.id == id }?.name
                == simulation.nodes[last].name)
        #expect(simulation.violations == [])
    }
}
