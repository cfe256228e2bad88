// A map with two groups on three nodes, and a router whose frames are taken apart again.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

/// One operation as a node would see it.
struct SeenOperation: Equatable {
    var node: NodeID
    var token: UInt32
    var group: GroupID
    var epoch: Epoch
    var code: OperationCode
    var number: RequestNumber?
    var key: String
    var value: String
    /// Of the value, which need not be text.
    var bytes: Bytes
}

/// A router, a clock, and what came out of it.
struct RouterFixture {
    var router: RequestRouter
    var effects = RouterEffects()
    var now = Instant(nanoseconds: 1_000_000_000)
    let client: UInt32
    private var slot: UInt32 = 0

    init(tuning: RouterTuning = RouterTuning(), connected: [UInt32] = [1, 2, 3]) {
        router = RequestRouter(tuning: tuning)
        client = router.openClient()
        let isTaken = router.apply(Self.fullMap(), now: now, into: &effects)
        precondition(isTaken)
        for node in connected { router.nodeDidOpen(NodeID(node), now: now, into: &effects) }
    }

    /// Table `t`: keys below "m" in group 1, led by node 1; the rest in group 2, led by node 2.
    static func fullMap(revision: UInt64 = 1, epoch: UInt32 = 1) -> MapUpdate {
        var changes: [MapChange] = []
        for node in 1...3 as ClosedRange<UInt32> {
            changes.append(
                .node(
                    Node(
                        id: NodeID(node), name: "node-\(node)", rpcAddress: "host:\(node)",
                        adminAddress: "", zone: "", isSpare: false, diskCount: 1)))
        }
        for group in 1...2 as ClosedRange<UInt32> {
            changes.append(
                .group(Group(id: GroupID(group), engine: .lsm, placements: [], state: .active)))
            changes.append(
                .leader(GroupLeader(group: GroupID(group), term: Term(1), node: NodeID(group))))
        }
        changes.append(
            .table(
                Table(
                    id: TableID(1), name: "t", partitioning: .range, engine: .lsm, replicas: 3,
                    state: .active)))
        let ranges = [KeyRange(start: [], end: [0x6D]), KeyRange(start: [0x6D], end: nil)]
        for (index, range) in ranges.enumerated() {
            changes.append(
                .shard(
                    Shard(
                        id: ShardID(UInt32(index + 1)), table: TableID(1), range: range,
                        group: GroupID(UInt32(index + 1)), epoch: Epoch(epoch), state: .active)))
        }
        return MapUpdate(isFull: true, from: .none, to: Revision(revision), changes: changes)
    }

    /// Submits and returns the slot the answer is for.
    @discardableResult
    mutating func submit(
        _ code: OperationCode, _ key: String, _ value: String = "", _ flags: OperationFlags = [],
        acks: WriteAcks = .majority, client other: UInt32? = nil
    ) -> UInt32 {
        slot += 1
        let error = trySubmit(code, key, value, flags, acks: acks, client: other)
        #expect(error == nil, "\(code) \(key)")
        return slot
    }

    mutating func trySubmit(
        _ code: OperationCode, _ key: String, _ value: String, _ flags: OperationFlags = [],
        acks: WriteAcks = .majority, client other: UInt32? = nil
    ) -> DatabaseError? {
        let (keyBytes, valueBytes) = (Bytes(key.utf8), Bytes(value.utf8))
        return keyBytes.withUnsafeBytes { key in
            valueBytes.withUnsafeBytes { value in
                var route = Bytes("t".utf8).withUnsafeBytes {
                    router.map.route(tableNamed: $0, key: key)!
                }
                route.acks = acks
                return router.submit(
                    code, flags: flags, route: route, key: key, value: value,
                    for: Destination(client: other ?? client, slot: slot, part: 0), now: now)
            }
        }
    }

    /// Ends the turn: all operations that leave, in order.
    mutating func flush() -> [SeenOperation] {
        var seen: [SeenOperation] = []
        router.flush { node, body in
            var reader = ByteReader(body)
            while !reader.isAtEnd {
                guard let token = try? reader.readUInt32(),
                    let operation = try? ClientOperation(from: &reader)
                else {
                    Issue.record("a frame that cannot be read")
                    return
                }
                seen.append(
                    SeenOperation(
                        node: node, token: token, group: operation.group, epoch: operation.epoch,
                        code: operation.code, number: operation.number,
                        key: String(decoding: operation.key, as: UTF8.self),
                        value: String(decoding: operation.value, as: UTF8.self),
                        bytes: Bytes(operation.value)))
            }
        }
        return seen
    }

    @discardableResult
    mutating func answer(
        _ operation: SeenOperation, _ error: ErrorCode? = nil, holders: WriteAcks = .majority,
        hint: (term: Term, node: NodeID)? = nil, claimant: TableID? = nil
    ) -> ResponseVerdict {
        router.receive(
            from: operation.node, token: operation.token, error: error, holders: holders,
            hint: hint,
            claimant: claimant, now: now, into: &effects)
    }

    mutating func wait(_ time: Nanoseconds) {
        now = now + time
        router.advance(now: now, into: &effects)
    }

    mutating func setLeader(of group: UInt32, node: UInt32, term: UInt64) {
        router.observe(
            GroupLeader(group: GroupID(group), term: Term(term), node: NodeID(node)), now: now,
            into: &effects)
    }

    /// The keys below "m" have another group from now on.
    mutating func moveLowerShard(to group: UInt32) {
        let shard = Shard(
            id: ShardID(1), table: TableID(1), range: KeyRange(start: [], end: [0x6D]),
            group: GroupID(group), epoch: Epoch(2), state: .active)
        let isTaken = router.apply(
            MapUpdate(isFull: false, from: Revision(1), to: Revision(2), changes: [.shard(shard)]),
            now: now, into: &effects)
        #expect(isTaken)
    }

    /// As `setLeader`, in the words of that leader itself.
    mutating func announce(_ group: UInt32, node: UInt32, term: UInt64) {
        setLeader(of: group, node: node, term: term)
        router.ask(
            GroupLeader(group: GroupID(group), term: Term(term), node: NodeID(node)), now: now,
            into: &effects)
    }

    mutating func takeInquiries() -> [(node: NodeID, inquiry: WriteInquiry)] {
        defer { effects.inquiries = [] }
        return effects.inquiries
    }

    /// `node` answers an inquiry, with one fate for each write.
    mutating func answer(
        _ inquiry: WriteInquiry, from node: NodeID, _ fates: [ErrorCode?], hasPrevious: Bool = false
    ) -> [ResolvedReplies] {
        router.receive(
            zip(inquiry.writes, fates).map {
                WriteResolution(
                    token: $0.token, serial: $0.serial, error: $1,
                    hasPrevious: $0.wantsPrevious && hasPrevious)
            }, from: node, of: inquiry.group, in: inquiry.term, now: now, into: &effects)
    }

    /// The errors since the last call, by slot.
    mutating func takeFailures() -> [UInt32: ErrorCode] {
        defer { effects.failures = [] }
        return Dictionary(
            uniqueKeysWithValues: effects.failures.map { ($0.destination.slot, $0.error.code) })
    }
}

extension ResponseVerdict {
    /// The slot that was answered.
    var slot: UInt32? {
        if case .deliver(let destination, _, _) = self { destination.slot } else { nil }
    }
}
