import AdminAPI
import Compression
import ControllerCore
import EventLoop
import FleetCore
import FoundationEssentials
import KVBase
import MetadataCore
import QuorumCore
import ShardCore
import Synchronization
import SystemdSupport

/// Handles the verbs of what-if planning, which simulates a copy of the cluster in kvctl or in a child process.
final class WhatIfVerbs {

    private let core: CoreDriver
    private let peers: ControllerPeers
    private let log: ComponentLog
    private let copies: ClusterCopies
    private let forecasts: ConsoleJobs
    /// The cancellation flag of each console page's newest pending forecast, by page ID.
    private var pending: [UInt32: ForecastCancellation] = [:]

    init(core: CoreDriver, peers: ControllerPeers, log: ComponentLog) {
        self.core = core
        self.peers = peers
        self.log = log
        copies = ClusterCopies(core.loop)
        forecasts = ConsoleJobs(
            core.loop, instead: "kvctl cluster whatif runs the simulation locally")
    }

    func close() { copies.close() }

    func copyCluster(_ call: APICall<API.CopyCluster>) throws(DatabaseError) {
        let (copy, census) = try clusterCopy()
        copies.respond(call) { () throws(DatabaseError) -> Bytes in
            let plain = try copy().encode()
            let packed = try Zstd.compress(plain)
            return AdminJSON.encode(
                AdminSuccess(
                    result: ClusterCopyView(
                        copy: Data(packed).base64EncodedString(), bytes: plain.count,
                        controllers: census.names,
                        activeController: census.activeController, live: census.live,
                        needed: census.needed,
                        leaderless: census.leaderless.isEmpty
                            ? nil : JSONValue(encoding: census.leaderless))))
        }
    }

    func forecast(_ call: APICall<API.RunForecast>) throws(DatabaseError) {
        let asked = call.request
        try asked.question.check()
        guard
            !asked.question.isEmpty || asked.question.seconds != nil || !asked.lose.isEmpty
                || !asked.fill.isEmpty
        else {
            throw DatabaseError(
                .invalidRequest, "no scenario given: specify a failure or a change to simulate")
        }
        let (copy, census) = try clusterCopy()
        let (order, deadline) = (
            ForecastOrder(asked, census), core.loop.now + ForecastProcess.timeout
        )
        let (cancellation, page) = (ForecastCancellation(), call.request.page)
        // A new request from the same page cancels its previous one, even if the queue is full and refuses the new one.
        // The page has already discarded the previous request, and cancelling it makes room for a retry.
        page.flatMap { pending[$0] }?.isWithdrawn.store(true, ordering: .relaxed)
        try forecasts.run("forecast") { () throws(DatabaseError) -> Bytes in
            try ForecastProcess.run(order, for: cancellation, until: deadline, about: copy)
        } _: { [log, weak self] result in
            if let page, self?.pending[page] === cancellation { self?.pending[page] = nil }
            switch result {
            case .success(let json): call.caller.reply(call.token, json)
            case .failure(let error):
                // Other errors are faults of the request.
                if error.code == .unavailable {
                    log.warning("a forecast failed", [LogField("reason", error.message)])
                }
                call.fail(error)
            }
        }
        if let page { pending[page] = cancellation }
    }

    /// Returns a function that copies the cluster's state for a simulation, and a description of the controllers. The
    /// function is slow, and must be called off the loop.
    private func clusterCopy() throws(DatabaseError) -> (
        copy: @Sendable () throws(DatabaseError) -> ClusterCopy, census: ControllerCensus
    ) {
        guard let controller = core.controller, let state = core.backend.state else {
            throw core.notActiveError
        }
        let (now, own) = (core.loop.now, core.name)
        let members = peers.views().filter { $0.state != "joining" }
        let (names, live) = (members.map(\.name), members.filter(\.reachable).map(\.name))
        // Controllers that keep the metadata in etcd need no majority of their own.
        let needed = peers.metadataRaft == nil ? 1 : names.count / 2 + 1
        let census = ControllerCensus(
            names: names, activeController: own, live: live, needed: needed,
            leaderless: controller.leaderlessGroups)
        // What is captured here shares its memory with the originals.
        return (
            {
                let records = ClusterCopy.places.flatMap { state.range(prefix: $0) }
                return ClusterCopy(of: controller, records, now: now)
            }, census
        )
    }
}

/// Makes copies of the cluster off the loop, one at a time. Calls that arrive meanwhile get the same copy.
private final class ClusterCopies {
    private let jobs: BackgroundJobs
    private var waiting: [APICall<API.CopyCluster>] = []

    init(_ loop: EventLoop) { jobs = BackgroundJobs(loop) }

    func close() { jobs.close() }

    /// Responds to `call` with the JSON that `make` builds off the event loop. If a copy is already being made, `make`
    /// is not called, and `call` gets that copy.
    func respond(
        _ call: APICall<API.CopyCluster>,
        _ make: @escaping @Sendable () throws(DatabaseError) -> Bytes
    ) {
        waiting.append(call)
        guard waiting.count == 1 else { return }
        jobs.run("whatif", make) { [unowned self] result in
            let calls = waiting
            waiting = []
            for call in calls {
                switch result {
                case .success(let json): call.caller.reply(call.token, json)
                case .failure(let error): call.fail(error)
                }
            }
        }
    }
}

extension ClusterRecords {
    fileprivate var leaderlessGroups: [LeaderlessGroup] {
        // The quorum tables of each group. It is only looked up, never iterated.
        var held: [GroupID: Set<TableID>] = [:]
        for status in owners.elements {
            if let shard = shards[status.shard] {
                held[status.group, default: []].insert(shard.table)
            }
        }
        func live(_ placements: [Placement]) -> [String] {
            placements.compactMap { nodes[$0.node] }.filter(\.isLive).map(\.record.name)
        }
        return groups.elements.compactMap { group in
            guard let ids = held[group.record.id] else { return nil }
            let tables = ids.sorted().compactMap { id -> LeaderlessGroup.Table? in
                guard let table = self.tables[id],
                    let policy = table.quorum?.among(group.record.placements.count)
                else { return nil }
                return LeaderlessGroup.Table(
                    name: table.name, reads: policy.reads, writes: policy.writes,
                    isSloppy: policy.isSloppy)
            }
            return LeaderlessGroup(
                id: group.record.id.rawValue, tables: tables, owners: live(group.record.placements),
                hintReplicas: live(group.hintReplicas), copies: group.wanted)
        }
    }
}
