// The verb that hands out the cluster as this controller knows it, so that `kvctl cluster whatif` can try things out elsewhere.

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

/// Makes copies of the cluster off the loop, one at a time: who asks meanwhile gets the same.
final class ClusterCopies {
    private let jobs: BackgroundJobs
    private var waiting: [APICall<API.CopyCluster>] = []

    init(_ loop: EventLoop) { jobs = BackgroundJobs(loop) }

    func close() { jobs.close() }

    /// `make` gives the whole answer.
    func answer(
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
                case .success(let json): call.caller.answer(call.token, json)
                case .failure(let error): call.fail(error)
                }
            }
        }
    }
}

extension ControllerServer {
    func copyCluster(_ call: APICall<API.CopyCluster>) throws(DatabaseError) {
        let (copy, census) = try clusterCopy()
        copies.answer(call) { () throws(DatabaseError) -> Bytes in
            let plain = try copy().encode()
            let packed = try Zstd.compress(plain)
            return AdminJSON.encode(
                AdminSuccess(
                    result: ClusterCopyView(
                        copy: Data(packed).base64EncodedString(), bytes: plain.count,
                        controllers: census.names,
                        acting: census.acting, live: census.live, needed: census.needed,
                        leaderless: census.leaderless.isEmpty
                            ? nil : JSONValue(encoding: census.leaderless))))
        }
    }

    /// The copy is to be made off the loop.
    func clusterCopy() throws(DatabaseError) -> (
        copy: @Sendable () throws(DatabaseError) -> ClusterCopy, census: ControllerCensus
    ) {
        guard let controller, let state = home.state else { throw notActing }
        let (now, own) = (loop.now, settings.core.name)
        let members = controllerViews().filter { $0.state != "joining" }
        let (names, live) = (members.map(\.name), members.filter(\.reachable).map(\.name))
        // Those who keep the metadata in etcd need no majority of their own.
        let needed = quorum == nil ? 1 : names.count / 2 + 1
        let census = ControllerCensus(
            names: names, acting: own, live: live, needed: needed,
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

extension Controller {
    fileprivate var leaderlessGroups: [LeaderlessGroup] {
        // For look-up only.
        var held: [GroupID: Set<TableID>] = [:]
        for status in owners.elements {
            if let shard = shards[status.shard] {
                held[status.group, default: []].insert(shard.table)
            }
        }
        func live(_ places: [Placement]) -> [String] {
            places.compactMap { nodes[$0.node] }.filter(\.isLive).map(\.record.name)
        }
        return groups.elements.compactMap { group in
            guard let ids = held[group.record.id] else { return nil }
            let tables = ids.sorted().compactMap { id -> LeaderlessGroup.Table? in
                guard let table = self.tables[id],
                    let terms = table.quorum?.among(group.record.placements.count)
                else { return nil }
                return LeaderlessGroup.Table(
                    name: table.name, reads: terms.reads, writes: terms.writes,
                    isSloppy: terms.isSloppy)
            }
            return LeaderlessGroup(
                id: group.record.id.rawValue, tables: tables, owners: live(group.record.placements),
                substitutes: live(group.substitutes), copies: group.wanted)
        }
    }
}
