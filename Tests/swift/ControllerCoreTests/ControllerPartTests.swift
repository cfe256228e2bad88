import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import ControllerCore

/// Constructs the controller's parts without a controller.
@Suite struct ControllerPartTests {
    private struct Fixture {
        var cluster = ClusterRecords(
            settings: ControllerSettings(name: "controller-1"), clusterCandidate: 0xC1, now: .origin
        )
        var outbox = Outbox()
        var registry = NodeRegistry(DurableState())
        var liveness = LivenessMonitor()
        var grayFailures = GrayFailureDetector()
        var authority = SecurityAuthority(DurableState())

        /// Admits nodes that have sent one heartbeat each.
        init(nodes: UInt32 = 3) throws {
            cluster.now = Instant(nanoseconds: 1_000_000_000)
            cluster.clock = (cluster.now, 1_000_000)
            outbox.beginNextTerm()
            outbox.activate()
            for node in 1...nodes {
                let connection = ConnectionID(UInt64(node))
                registry.register(
                    connection, ControllerBench.registration("node-\(node)"), &grayFailures,
                    &cluster, &outbox)
                for case .admission(let admission) in commit() {
                    registry.admitted(admission, &authority, &grayFailures, &cluster, &outbox)
                }
                let before = liveness.accept(
                    Self.heartbeat(node), on: connection, &cluster, &outbox)
                try #require(before != nil)
            }
            _ = commit()
            outbox.effects.removeAll()
        }

        static func heartbeat(_ node: UInt32) -> NodeHeartbeat {
            NodeHeartbeat(
                node: NodeID(node), incarnation: 1, sequence: 1, mapRevision: .none,
                loopDelay: .zero,
                disks: [], replicas: [], shards: [])
        }

        /// Ends the step, and returns the continuations of all its transactions.
        mutating func commit() -> [Outbox.Continuation] {
            outbox.endStep(sendingTo: cluster.nodes)
            return outbox.continuations.map(\.ticket).map {
                outbox.stored($0, at: outbox.revision.next())
            }
        }

        mutating func formGroups() throws -> GroupID {
            let records = try GroupBuilder.planGroups(
                GroupKind(engine: .lsm, replicas: 3), &cluster
            ).get()
            GroupBuilder.formed(records, &cluster, &outbox)
            return records[0].group.id
        }
    }

    @Test func theOutboxFencesATransactionAndStoresDecisionsWithIt() throws {
        var parts = try Fixture()
        parts.outbox.decide("something was decided", in: parts.cluster)
        #expect(parts.outbox.log.stored.last?.text != "something was decided")
        parts.outbox.store(.delete(key: [1]))
        guard case .store(let transaction, _) = parts.outbox.effects.list.last else {
            Issue.record("nothing was stored")
            return
        }
        #expect(transaction.comparisons.map(\.key) == [StoreKey.term])
        #expect(parts.commit().count == 1)
        #expect(parts.outbox.log.stored.last?.text == "something was decided")
    }

    @Test func theRegistryRefusesTheNameOfALiveNode() throws {
        var parts = try Fixture()
        parts.registry.register(
            ConnectionID(9), ControllerBench.registration("node-1", incarnation: 2),
            &parts.grayFailures,
            &parts.cluster, &parts.outbox)
        #expect(parts.outbox.effects.list.rejections.map(\.code) == [.refused])
    }

    @Test func aSilentNodeBecomesSuspectAndThenDown() throws {
        var parts = try Fixture(nodes: 1)
        let repeated = parts.liveness.accept(
            Fixture.heartbeat(1), on: ConnectionID(1), &parts.cluster, &parts.outbox)
        #expect(repeated == nil && parts.liveness.heartbeatsIgnoredCount == 1)
        parts.cluster.now = parts.cluster.now + parts.cluster.settings.nodeDownAfter * 2
        parts.liveness.checkNodes(&parts.cluster, &parts.outbox)
        #expect(parts.cluster.nodes[NodeID(1)]?.health == .suspect)
        parts.liveness.checkNodes(&parts.cluster, &parts.outbox)
        #expect(parts.cluster.nodes[NodeID(1)]?.health == .down)
    }

    @Test func aMaintenanceExpires() throws {
        var (parts, windows) = (try Fixture(), MaintenanceWindows(DurableState()))
        try windows.begin(
            of: "node-1", for: .seconds(5), RequestID(1), &parts.cluster, &parts.outbox)
        windows.tick(&parts.cluster, &parts.outbox)
        #expect(parts.cluster.nodes[NodeID(1)]?.isInMaintenance == true)
        parts.cluster.now = parts.cluster.now + .seconds(5)
        windows.tick(&parts.cluster, &parts.outbox)
        #expect(parts.cluster.nodes[NodeID(1)]?.isInMaintenance == false)
    }

    @Test func aNewGroupGetsReplicasAndALeader() throws {
        var (parts, leaders) = (try Fixture(), LeaderTracker())
        let id = try parts.formGroups()
        _ = parts.commit()
        #expect(parts.outbox.effects.list.commands.count == 3 * parts.cluster.groups.elements.count)
        let placement = try #require(parts.cluster.groups[id]?.record.placements.first)
        let report = ControllerBench.report(
            group: id.rawValue, replica: placement.replica.rawValue, leads: true, term: 1,
            last: (1, 1))
        leaders.observe(report, of: placement.node, &parts.cluster, &parts.outbox)
        #expect(parts.cluster.serving(id) == placement.node && leaders.leaderChangeCount == 1)
        LeaderElection.loseLeader(
            id, isLost: true, because: "a test", &parts.cluster, &parts.outbox)
        #expect(parts.cluster.serving(id) == nil)
    }

    @Test func aSettingTakesEffectOnceItIsStored() throws {
        var parts = try Fixture()
        try SettingChanges.configure(
            "cluster.name", "east", RequestID(1), &parts.cluster, &parts.outbox)
        #expect(parts.cluster.clusterName != "east")
        for case .configured(let settings, let request) in parts.commit() {
            SettingChanges.didStore(settings, request, &parts.cluster, &parts.outbox)
        }
        #expect(parts.cluster.clusterName == "east")
    }

    @Test func theCatalogRefusesToDropAnUnknownTable() throws {
        var (parts, flushes) = (try Fixture(), DatabaseFlushes())
        TableCatalog.handle(
            RequestID(1), .drop(name: "t"), of: nil, &flushes, &parts.cluster, &parts.outbox)
        _ = parts.commit()
        let refusal = DatabaseError(.tableNotFound, "there is no table named t")
        #expect(parts.outbox.effects.list == [.response(RequestID(1), refusal)])
    }

    @Test func anOperationIsShownOnceItIsStored() throws {
        var parts = try Fixture()
        try BackupRequests.begin(.backup, RequestID(1), &parts.cluster, &parts.outbox)
        #expect(
            parts.cluster.storedOperations.isEmpty && parts.cluster.isStoring { $0.kind == .backup }
        )
        for case .operation(let change) in parts.commit() {
            OperationStore.didStore(change, &parts.cluster, &parts.outbox)
        }
        let id = try #require(parts.cluster.storedOperations.first?.record.id)
        #expect(
            parts.outbox.effects.list.contains(.backUp(id))
                && parts.cluster.storingOperations.isEmpty)
    }
}
