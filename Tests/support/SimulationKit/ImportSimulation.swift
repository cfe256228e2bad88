// One shard is restored or moved into a group whose log is replicated by the real core.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// Covers what the linearized logs of `MigrationSimulation` cannot: `AppendGate`, elections, and entries that are never
/// committed. No log may hold an advance whose records are not on that disk, and the copy must end without a snapshot.
public final class ImportSimulation {
    public enum Source: Sendable, CaseIterable { case archive, group }

    public enum Canary: Sendable, CaseIterable {
        /// Followers append whatever arrives.
        case openGate
        /// A slice counts as ingested before it is on disk.
        case progressBeforeData
    }

    public struct Report: Sendable {
        public var crashes = 0
        public var delayedAppends = 0
        public var peerPulls = 0
        /// Served by a leader for an entry that it had not applied.
        public var uncommittedPulls = 0
    }

    /// The error is untyped because Swift 6.3 crashes on some stored closures with a typed one.
    typealias Work = () throws -> Void

    private struct Job {
        let node: ImportNode
        let work: Work
    }

    static let members = Membership(
        voters: (UInt32(1)...3).map { Member(replica: ReplicaID($0), node: NodeID($0)) })
    static let shard = Shard(
        id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(2),
        state: .active)
    static let floor = Sequencer(time: 1, counter: 0, node: NodeID(9))
    static let keys: [Bytes] = (UInt8(1)...48).map { [$0] }
    /// A step takes 20 ms.
    private static let faultySteps: UInt64 = 800
    private static let stepsMax: UInt64 = 5_000

    let source: Source
    let canary: Canary?
    var random: SeededRandom
    var report = Report()
    private var step: UInt64 = 0
    private var nodes: [ImportNode] = []
    /// By step. For look-up only.
    private var due: [UInt64: [Job]] = [:]
    /// Index of the node that is cut off from its peers.
    private var isolated: Int?

    public init(seed: UInt64, source: Source, canary: Canary? = nil) {
        self.source = source
        self.canary = canary
        random = SeededRandom(seed: seed)
        nodes = Self.members.voters.map { ImportNode($0, ImportNode.Disk(), in: self) }
    }

    var now: Instant { .origin + .milliseconds(20 * step) }
    private var isFaulty: Bool { step < Self.faultySteps }

    var activation: ShardCommand {
        let records = ArchivedRecords(
            cluster: 1, table: Self.shard.table, recoveryPoint: Self.floor)
        return source == .archive
            ? .restore(Self.shard, .range, from: records)
            : .activate(Self.shard, .range, from: GroupID(2), floor: Self.floor)
    }

    public func run() throws -> Report {
        defer { due = [:] }
        try nodes[0].step(.nominate(Term(1)))
        while !nodes.allSatisfy({ $0.owned?.cursor == .end }) {
            step += 1
            guard step < Self.stepsMax else {
                throw Violation(description: "the copy never ends: \(nodes)")
            }
            if isFaulty, random.chance(1, in: 25) { try injectFault() }
            for job in due.removeValue(forKey: step) ?? [] {
                guard nodes.contains(where: { $0 === job.node }) else { continue }
                try job.work()
            }
            for node in nodes { try node.tick() }
        }
        guard nodes.allSatisfy({ $0.engine.sortedKeys(in: .all) == Self.keys }) else {
            throw Violation(description: "records are missing at the end: \(nodes)")
        }
        return report
    }

    private func injectFault() throws {
        let index = Int(random.below(3))
        switch random.below(4) {
        case 0: isolated = isolated == nil ? index : nil
        case 1: try nodes[index].step(.nominate(nodes[index].core.term.next()))
        case 2: nodes[index].checkpoint()
        default:
            nodes[index] = ImportNode(nodes[index].member, nodes[index].disk, in: self)
            report.crashes += 1
        }
    }

    /// Does nothing if the node crashes first.
    func later(on node: ImportNode, within steps: UInt64 = 4, _ work: @escaping Work) {
        let time = step + 1 + random.below(steps)
        due[time, default: []].append(Job(node: node, work: work))
    }

    /// Those that a message from `node` reaches now.
    func peers(of node: ImportNode) -> [ImportNode] {
        let others = nodes.filter { $0 !== node }
        guard isFaulty else { return others }
        let cut = isolated.map { nodes[$0] }
        return cut === node ? [] : others.filter { $0 !== cut && random.chance(49, in: 50) }
    }

    /// No summary: no source has answered.
    func response(_ query: SliceQuery, for asker: ImportNode) -> ([MigrationBlock], SliceSummary?) {
        var range = KeyRange(start: query.from, end: query.to.key)
        var keys = Self.keys.filter { range.contains($0) }
        if source == .archive ? asker.core.role != .leader : random.chance(1, in: 2) {
            let offers = peers(of: asker).compactMap { peer in peer.select(query).map { (peer, $0) }
            }
            guard !offers.isEmpty else { return ([], nil) }
            let (peer, selection) = offers[Int(random.below(UInt64(offers.count)))]
            range = selection.range
            keys = peer.engine.sortedKeys(in: range)
            report.peerPulls += 1
            if query.loggedIn != Term.none, peer.core.role == .leader,
                selection.end > peer.owned?.cursor ?? .end
            {
                report.uncommittedPulls += 1
            }
        }
        let limit = 1 + Int(random.below(3))
        var summary = SliceSummary(end: CopyPosition(keys.count > limit ? keys[limit] : range.end))
        let blocks = keys.prefix(limit).map { key in
            key.withUnsafeBytes { summary.count($0, valueBytes: 2, isTombstone: false) }
            return MigrationBlock(key: key, record: MigrationRecord(Self.floor, body: [0] + key))
        }
        return (blocks, summary)
    }
}
