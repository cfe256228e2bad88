// A table without a leader on four nodes, with the replicas that its router speaks to.

import KVBase
import QuorumCore
import SecurityCore
import ShardCore
import Testing

@testable import RouterCore

/// Table `t` of two virtual ranges, with three owners each and a substitute on the fourth node. Replica n is on node n.
struct QuorumFixture {
    var router = QuorumRouter()
    var effects = QuorumEffects()
    var map = ClusterMap()
    var now = Instant(nanoseconds: 1_000_000_000)
    var placement: QuorumPlacement
    let policy: QuorumPolicy
    /// By shard and replica.
    private var replicas: [ShardID: [ReplicaID: QuorumReplica]] = [:]
    private var records: [ShardID: [ReplicaID: [Bytes: QuorumRecord]]] = [:]
    private(set) var answers: [UInt32: QuorumEffects.Result] = [:]
    /// Nodes that take requests and do not answer.
    var frozen: Set<NodeID> = []
    /// Nodes that respond before the others.
    var fast: Set<NodeID> = []
    private(set) var seen: [QuorumRequest] = []
    private var slot: UInt32 = 0
    private var revision: UInt64 = 1

    static let group = GroupID(1)
    static let shards = [ShardID(1), ShardID(2)]

    init(_ policy: QuorumPolicy = QuorumPolicy(), hasNumber: Bool = true) {
        self.policy = policy
        placement = QuorumPlacement(
            epoch: Epoch(1), owners: (1...3).map { ReplicaID($0) }, hintReplicas: [ReplicaID(4)])
        for shard in Self.shards {
            for replica in (1...5 as ClosedRange<UInt32>).map({ ReplicaID($0) }) {
                replicas[shard, default: [:]][replica] = QuorumReplica(
                    id: replica, epoch: Epoch(1), isFirst: true)
            }
        }
        let isTaken = map.apply(fullMap())
        precondition(isTaken)
        for node in 1...5 as ClosedRange<UInt32> { router.nodeDidOpen(NodeID(node)) }
        if hasNumber { router.setNumber(NodeID(100), now: now, map, into: &effects) }
    }

    private func fullMap() -> MapUpdate {
        var changes: [MapChange] = []
        var placements: [Placement] = []
        for node in 1...5 as ClosedRange<UInt32> {
            changes.append(
                .node(
                    Node(
                        id: NodeID(node), name: "node-\(node)", rpcAddress: "host:\(node)",
                        adminAddress: "", zone: "", isSpare: false, diskCount: 1)))
            placements.append(Placement(replica: ReplicaID(node), node: NodeID(node), disk: 0))
        }
        changes.append(
            .group(
                Group(
                    id: Self.group, engine: .lsm, placements: placements, state: .active,
                    isRaftGroup: false))
        )
        let partitioning = Partitioning.hash(virtualRanges: 2)
        changes.append(
            .table(
                Table(
                    id: TableID(1), name: "t", partitioning: partitioning, engine: .lsm,
                    replicas: 3,
                    state: .active, quorum: policy)))
        for (index, shard) in Self.shards.enumerated() {
            changes.append(
                .shard(
                    Shard(
                        id: shard, table: TableID(1),
                        range: partitioning.routedRange(ofVirtualRange: UInt16(index)),
                        group: Self.group, epoch: Epoch(1), state: .active)))
            changes.append(.owners(shard, placement))
        }
        return MapUpdate(isFull: true, from: .none, to: Revision(revision), changes: changes)
    }

    // MARK: Operations

    /// Returns the slot that the answer is for.
    @discardableResult
    mutating func submit(
        _ goal: QuorumOperation.Goal, _ key: String, client: UInt32 = 0, user: UserKey = .default
    ) -> UInt32 {
        slot += 1
        let error = Bytes(key.utf8).withUnsafeBytes { key in
            let route = Bytes("t".utf8).withUnsafeBytes { map.route(tableNamed: $0, key: key)! }
            return router.submit(
                goal, key: key, route: route,
                for: Destination(client: client, slot: slot, part: 0), of: user, now: now, map,
                into: &effects
            )
        }
        #expect(error == nil, "\(goal) \(key)")
        return slot
    }

    mutating func write(_ key: String, _ value: String?) -> QuorumEffects.Result? {
        let slot = submit(.write(value.map { Bytes($0.utf8) }), key)
        settle()
        return answers[slot]
    }

    mutating func read(_ key: String) -> String? {
        let slot = submit(.read, key)
        settle()
        guard case .found(let record) = answers[slot] else { return "no answer" }
        return record.map { String(decoding: $0.values.last!.bytes, as: UTF8.self) }
    }

    mutating func list(_ query: ListWalk.Query) -> ListWalk {
        var walk = ListWalk(query)
        var requests = walk.start(map)
        while !requests.isEmpty {
            var sources: [UInt32: UInt32] = [:]
            for request in requests {
                slot += 1
                sources[slot] = request.source
                let error = router.submit(
                    request.ownersPage!,
                    route: ClusterMap.Route(table: request.table, location: request.location),
                    for: Destination(client: 0, slot: slot, part: 0), now: now, map, into: &effects)
                #expect(error == nil)
            }
            settle()
            requests = []
            for slot in sources.keys.sorted() {
                guard case .listed(let entries, let end) = answers[slot] else {
                    Issue.record("\(String(describing: answers[slot]))")
                    return walk
                }
                requests += walk.receive(
                    source: sources[slot]!, walk.page(of: entries, end: end), map)
            }
        }
        return walk
    }

    // MARK: Events

    /// Carries requests to their replicas and answers back, until nothing is under way.
    mutating func settle() {
        while !effects.requests.isEmpty || !effects.endings.isEmpty {
            let current = effects
            effects = QuorumEffects()
            effects.wantsNumber = current.wantsNumber
            effects.wantsMapRefresh = current.wantsMapRefresh
            for ending in current.endings {
                #expect(answers[ending.destination.slot] == nil, "answered twice")
                answers[ending.destination.slot] = ending.result
            }
            let requests =
                current.requests.filter { fast.contains($0.node) }
                + current.requests.filter { !fast.contains($0.node) }
            for (node, request) in requests {
                seen.append(request)
                guard !frozen.contains(node) else { continue }
                let response = answer(request)
                router.receive(
                    response, from: node, wallClock: now.nanoseconds, now: now, map, into: &effects)
            }
        }
    }

    private mutating func answer(_ request: QuorumRequest) -> QuorumReply {
        let replica = replicas[request.shard]![request.replica]!
        let held = records[request.shard, default: [:]][request.replica, default: [:]]
        var content = QuorumReply.Content.key(.notTaken)
        switch request.content {
        case .key(let key, let question):
            let (reply, record) = replica.response(
                question, epoch: request.epoch, held: held[key], wallClock: now.nanoseconds)
            records[request.shard, default: [:]][request.replica, default: [:]][key] = record
            content = .key(reply)
        case .page(let page) where request.epoch == replica.epoch:
            let keys = held.keys.filter { page.range.contains($0) }
                .sorted { compareBytes($0, $1) < 0 }
            content = .page(
                RecordPage(
                    entries: keys.prefix(page.count).map { .init(key: $0, record: held[$0]!) },
                    end: keys.count > page.count ? keys[page.count - 1] : nil, floor: replica.agreed
                ))
        default: break
        }
        return QuorumReply(number: request.number, epoch: replica.epoch, content: content)
    }

    mutating func wait(_ time: Nanoseconds) {
        now = now + time
        router.advance(now: now, map, into: &effects)
        settle()
    }

    mutating func close(_ node: UInt32) {
        router.nodeDidClose(NodeID(node), now: now, map, into: &effects)
        settle()
    }

    /// The replicas know of it at once, the router when `follow` is called.
    mutating func place(_ next: QuorumPlacement) {
        placement = next
        for shard in Self.shards {
            for replica in replicas[shard]!.keys { replicas[shard]![replica]!.adopt(next.epoch) }
        }
    }

    /// Only these replicas know of it, and the router when `follow` is called.
    mutating func place(_ next: QuorumPlacement, on nodes: [UInt32]) {
        placement = next
        for shard in Self.shards {
            for node in nodes { replicas[shard]![ReplicaID(node)]!.adopt(next.epoch) }
        }
    }

    mutating func follow() {
        revision += 1
        let isTaken = map.apply(fullMap())
        #expect(isTaken)
        router.follow(map, now: now, into: &effects)
        settle()
    }

    mutating func drop() {
        revision += 1
        let update = MapUpdate(
            isFull: false, from: map.revision, to: Revision(revision),
            changes: [.tableRemoved(TableID(1))]
                + Self.shards.map { .shardRemoved($0, TableID(1)) })
        let isTaken = map.apply(update)
        #expect(isTaken)
        router.follow(map, now: now, into: &effects)
        settle()
    }

    /// Owners and substitutes that hold the value of that key, tombstones not counted.
    func holders(of key: String) -> [ReplicaID] {
        let key = Bytes(key.utf8)
        return records.values.flatMap { held in
            held.compactMap { replica, records in
                let isHeld = records.contains {
                    $0.key.dropFirst(2) == key[...] && !$0.value.values.isEmpty
                }
                return isHeld ? replica : nil
            }
        }.sorted()
    }
}
