import KVBase
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

private func at(_ time: UInt64) -> Sequencer { Sequencer(time: time, counter: 0, node: NodeID(1)) }

/// Three nodes with a replica each of two groups, and a place for backups that cannot always be reached. Entry N of a log
/// changes one key, with a sequencer of the time N.
private struct StoringNodes {
    private static let groups = 0..<2

    private struct Node {
        var tap: ChangeTap
        var applied = [0, 0]
        /// What the engine has after a kill at least, and where the log begins.
        var durable = [0, 0]
        var released = [0, 0]
        /// On disk: objects, and how far the groups are known to be stored.
        var objects: [UInt64: [GroupRun]] = [:]
        var lastObject: UInt64 = 0
        var noted: [(group: GroupID, position: LogPosition)] = []
        var neededLog: [GroupID: LogPosition] = [:]
        var sending: ChangeTap.Upload?
    }

    private let bounds: ChangeTap.Bounds
    private var random: SeededRandom
    private var now = Instant(nanoseconds: 1 << 50)
    private var nodes: [Node] = []
    /// The term of each entry.
    private var logs: [[UInt64]] = [[], []]
    private var isReachable = true
    private var isEnding = false
    private var stored: [[GroupRun]] = [[], []]
    /// The node, a number, and how far the controller knows the group to be stored.
    private var assignments = [(node: Int, number: UInt64, stored: LogPosition)](
        repeating: (0, 1, LogPosition()), count: 2)
    /// All that were told.
    private var gaps: [Set<UInt64>] = [[], []]
    private(set) var problems: [String] = []
    private(set) var restarts = 0
    private(set) var spooled = 0

    init(seed: UInt64, spoolBytes: UInt64) {
        random = SeededRandom(seed: seed)
        var bounds = ChangeTap.Bounds(spoolBytes: spoolBytes, memoryBytes: 8 << 30)
        (bounds.groupBytes, bounds.nodeBytes) = (900, 1_400)
        (bounds.objectBytes, bounds.eagerBytes) = (400, 600)
        self.bounds = bounds
        nodes = (0..<3).map { _ in Node(tap: ChangeTap(bounds: bounds)) }
    }

    private func group(_ slot: Int) -> GroupID { GroupID(UInt32(slot + 1)) }

    private func position(_ slot: Int, _ index: Int) -> LogPosition {
        index == 0
            ? LogPosition()
            : LogPosition(index: LogIndex(UInt64(index)), term: Term(logs[slot][index - 1]))
    }

    private func run(_ slot: Int, _ from: Int, _ through: Int, isSpan: Bool = false) -> GroupRun {
        var run = GroupRun(
            group: group(slot), before: position(slot, from), through: LogIndex(UInt64(through)),
            mark: at(UInt64(through)), isSpan: isSpan)
        for index in from + 1...through
        where position(slot, index).term != position(slot, index - 1).term {
            run.terms.append(position(slot, index))
        }
        return run
    }

    private static func changes(_ from: Int, _ through: Int) -> ChangeList {
        ChangeList(
            (from + 1...through).map { index in
                RecordChange(
                    table: TableID(1), key: [UInt8(index % 256)], sequencer: at(UInt64(index)),
                    record: [0])
            })
    }

    // MARK: What happens

    mutating func step() {
        now = now + .milliseconds(random.below(300))
        let node = Int(random.below(3))
        let index = Int(random.below(2))
        switch random.below(40) {
        case 0..<12: write(index)
        case 12..<24: apply(node, index, Int(random.below(6)))
        case 24..<30: send(node)
        case 30..<33: relieve(node)
        case 33: settle(node)
        case 34: checkpoint(node)
        case 35, 36: notify(node)
        case 37: assign(index)
        case 38 where random.chance(1, in: 4): restart(node, isClean: random.chance(1, in: 2))
        case 39 where random.chance(1, in: 6): isReachable.toggle()
        case 39 where random.chance(1, in: 6): now = now + .seconds(70)
        default: break
        }
    }

    private mutating func write(_ index: Int) {
        let term = logs[index].last ?? 1
        logs[index].append(random.chance(1, in: 20) ? term + 1 : term)
    }

    private mutating func apply(_ node: Int, _ index: Int, _ count: Int) {
        let from = nodes[node].applied[index]
        let through = min(from + count, logs[index].count)
        guard through > from else { return }
        nodes[node].tap.hold(run(index, from, through), at: now) {
            $0.append(contentsOf: Self.changes(from, through))
        }
        nodes[node].applied[index] = through
    }

    /// Begins to send, or ends it; then the answer may get lost.
    private mutating func send(_ node: Int) {
        guard let shipment = nodes[node].sending else {
            nodes[node].sending = nodes[node].tap.nextToSend(at: now)
            return
        }
        nodes[node].sending = nil
        let isStored = isReachable && (isEnding || random.chance(7, in: 8))
        if isStored || isReachable && random.chance(1, in: 2) { store(shipment) }
        nodes[node].tap.didSend(shipment, isStored: isStored, at: now)
        look(node)
    }

    private mutating func store(_ shipment: ChangeTap.Upload) {
        if shipment.spooled == nil { check(shipment) }
        for part in shipment.parts {
            stored[Int(part.run.group.rawValue) - 1].append(part.run)
        }
    }

    private mutating func check(_ shipment: ChangeTap.Upload) {
        for part in shipment.parts {
            var found: Set<UInt64> = []
            func record(_ change: ChangeList.Change) { found.insert(change.sequencer.time) }
            part.changes.forEach(record)
            let wanted = Set(part.run.before.index.rawValue + 1...part.run.through.rawValue)
            if found != wanted { problems.append("\(part.run) has the changes \(found.sorted())") }
        }
    }

    private mutating func look(_ node: Int) {
        for assignment in nodes[node].tap.report("", at: now).assignments
        where assignment.gap != .none {
            gaps[Int(assignment.group.rawValue) - 1].insert(assignment.gap.rawValue)
        }
    }

    private mutating func relieve(_ node: Int, isEnding: Bool = false) {
        while let shipment = nodes[node].tap.nextToSpool(at: now, isEnding: isEnding) {
            check(shipment)
            nodes[node].noted = nodes[node].tap.stored
            spooled += 1
            nodes[node].lastObject += 1
            let number = nodes[node].lastObject
            nodes[node].objects[number] = shipment.parts.map(\.run)
            nodes[node].tap.didSpool(shipment, as: number, bytes: UInt64(shipment.byteCount))
        }
        look(node)
        if nodes[node].tap.heldBytes > bounds.nodeBytes {
            problems.append("\(nodes[node].tap.heldBytes) bytes are held")
        }
        if nodes[node].tap.spooledBytes > bounds.spoolBytes {
            problems.append("\(nodes[node].tap.spooledBytes) bytes are on disk")
        }
    }

    private mutating func settle(_ node: Int) {
        relieve(node)
        nodes[node].noted = nodes[node].tap.stored
        nodes[node].neededLog = nodes[node].tap.neededLog(at: now)
        for number in nodes[node].tap.removeObsoleteObjects() { nodes[node].objects[number] = nil }
    }

    private mutating func checkpoint(_ node: Int) {
        for index in Self.groups {
            let applied = nodes[node].applied[index]
            let needed = nodes[node].neededLog[group(index)]?.index.rawValue ?? 0
            nodes[node].durable[index] = applied
            nodes[node].released[index] = max(
                nodes[node].released[index], min(applied, Int(needed)))
        }
    }

    /// The controller hears all of it, others some.
    private mutating func notify(_ node: Int) {
        for (group, position) in nodes[node].tap.progress {
            let index = Int(group.rawValue) - 1
            if position.isAfter(assignments[index].stored) { assignments[index].stored = position }
            for other in nodes.indices where other != node && random.chance(2, in: 3) {
                nodes[other].tap.didStore(group, through: position)
            }
        }
        follow()
    }

    /// Gives the duty to somebody who has what is not stored, if there is one.
    private mutating func assign(_ index: Int) {
        let whole = nodes.indices.filter {
            !nodes[$0].tap.report("", at: now).lacking.contains(group(index))
        }
        let able = whole.isEmpty ? Array(nodes.indices) : whole
        assignments[index].node = able[Int(random.below(UInt64(able.count)))]
        assignments[index].number += 1
        follow()
    }

    private mutating func follow() {
        for node in nodes.indices {
            nodes[node].tap.follow(
                Self.groups.filter { assignments[$0].node == node }.map { index in
                    UploadAssignment(
                        group: group(index), number: assignments[index].number,
                        stored: assignments[index].stored.index,
                        storedTerm: assignments[index].stored.term)
                })
            look(node)
        }
    }

    private mutating func restart(_ node: Int, isClean: Bool) {
        restarts += 1
        if isClean {
            relieve(node, isEnding: true)
            settle(node)
            nodes[node].durable = nodes[node].applied
        }
        var tap = ChangeTap(bounds: bounds)
        tap.recover(
            nodes[node].objects.map { number, runs in
                ChangeTap.SpooledObject(number: number, bytes: 100, runs: runs)
            }, at: now)
        for index in Self.groups {
            let (durable, applied) = (nodes[node].durable[index], nodes[node].applied[index])
            let found = durable + Int(random.below(UInt64(applied - durable + 1)))
            let held = tap.end(of: group(index)).map { Int($0.index.rawValue) } ?? 0
            let from = max(nodes[node].released[index], held)
            if from < found {
                tap.hold(run(index, from, found, isSpan: true), at: now) {
                    $0.append(contentsOf: Self.changes(from, found))
                }
            }
            tap.begin(group(index), at: position(index, found))
            nodes[node].applied[index] = found
        }
        for (group, position) in nodes[node].noted { tap.didStore(group, through: position) }
        nodes[node].tap = tap
        nodes[node].sending = nil
        settle(node)
        follow()
    }

    // MARK: What came of it

    /// Some entries, of which all nodes may have heard that they are stored.
    mutating func begin() {
        for index in Self.groups { for _ in 0..<5 { write(index) } }
        end()
    }

    /// Everybody gets time, and the place is there.
    mutating func end() {
        (isReachable, isEnding) = (true, true)
        defer { isEnding = false }
        for round in 1...3_000 {
            now = now + .seconds(1)
            for node in nodes.indices {
                for index in Self.groups { apply(node, index, 10) }
                send(node)
                relieve(node)
                settle(node)
                notify(node)
            }
            let isDone = Self.groups.allSatisfy {
                assignments[$0].stored.index.rawValue == UInt64(logs[$0].count)
            }
            if isDone { return }
            // As leaders do.
            if round % 60 == 0 { for index in Self.groups { write(index) } }
        }
        problems.append("not everything is stored in the end")
    }

    /// Follows the stored runs of each group. Entries that none of them has: as many as there are holes.
    mutating func holes() -> Int {
        var count = 0
        for index in Self.groups {
            var at = 0
            while at < logs[index].count {
                let end = position(index, at)
                let next = stored[index].filter { $0.continues(from: end) }.map(\.through).max()
                if let next {
                    at = Int(next.rawValue)
                    continue
                }
                count += 1
                let later = stored[index].map(\.before.index.rawValue).filter { $0 > UInt64(at) }
                guard let next = later.min() else {
                    problems.append("nothing is stored behind \(at) of \(logs[index].count)")
                    break
                }
                // Pages behind a gap mend all that is missing before it.
                if !gaps[index].contains(where: { $0 >= next }) {
                    problems.append("nobody told of a gap at \(next)")
                }
                at = Int(next)
            }
        }
        return count
    }

    var hasLacking: Bool {
        nodes.contains { !$0.tap.report("", at: now).lacking.isEmpty }
    }
}

@Suite struct ChangeTapTests {
    /// Over kills, restarts, moves of the duty and a place that is away, everything is stored.
    @Test func nothingIsMissingWhileThereIsRoom() {
        var (restarts, spooled) = (0, 0)
        for seed in 0..<25 as Range<UInt64> {
            var nodes = StoringNodes(seed: seed, spoolBytes: 1 << 40)
            for _ in 0..<100 {
                for _ in 0..<20 { nodes.step() }
                let isLacking = nodes.hasLacking
                #expect(!isLacking, "seed \(seed)")
            }
            nodes.end()
            #expect(nodes.holes() == 0, "seed \(seed)")
            #expect(nodes.problems.isEmpty, "seed \(seed)")
            restarts += nodes.restarts
            spooled += nodes.spooled
        }
        #expect(restarts > 50 && spooled > 50)
    }

    /// Without enough room what cannot be held is lost, and is told to be.
    @Test func gapsAreTold() {
        var holes = 0
        for seed in 0..<25 as Range<UInt64> {
            var nodes = StoringNodes(seed: seed, spoolBytes: 500)
            nodes.begin()
            for _ in 0..<2_000 { nodes.step() }
            nodes.end()
            holes += nodes.holes()
            #expect(nodes.problems.isEmpty, "seed \(seed)")
        }
        #expect(holes > 0)
    }

    private func run(_ from: UInt64, _ through: UInt64, term: UInt64 = 1) -> GroupRun {
        GroupRun(
            group: GroupID(1), before: position(from, term),
            terms: from == 0 ? [position(1, term)] : [], through: LogIndex(through),
            mark: at(through))
    }

    private func position(_ index: UInt64, _ term: UInt64 = 1) -> LogPosition {
        index == 0 ? LogPosition() : LogPosition(index: LogIndex(index), term: Term(term))
    }

    private let start = Instant(nanoseconds: 1 << 50)

    /// What comes together is stored together, once a second; a failure makes it wait longer.
    @Test func objectsHaveTheirTime() throws {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.hold(run(0, 5), at: start) { _ in }
        var next = tap.nextToSend(at: start)
        #expect(next == nil)
        tap.follow([
            UploadAssignment(group: GroupID(1), number: 1, stored: .none, storedTerm: .none)
        ])
        next = tap.nextToSend(at: start)
        let first = try #require(next)
        #expect(first.parts.map(\.run) == [run(0, 5)])
        tap.hold(run(5, 6), at: start) { _ in }
        next = tap.nextToSend(at: start + .seconds(5))
        #expect(next == nil)
        tap.didSend(first, isStored: false, at: start + .seconds(5))
        #expect(tap.report("", at: start + .seconds(5)).assignments[0].lag == .seconds(5))
        next = tap.nextToSend(at: start + .milliseconds(5_900))
        #expect(next == nil)
        next = tap.nextToSend(at: start + .seconds(6))
        let second = try #require(next)
        #expect(second.parts.map(\.run) == [run(0, 5), run(5, 6)])
        tap.didSend(second, isStored: true, at: start + .seconds(6))
        tap.hold(run(6, 7), at: start + .seconds(6)) { _ in }
        next = tap.nextToSend(at: start + .milliseconds(6_900))
        #expect(next == nil)
        next = tap.nextToSend(at: start + .seconds(7))
        #expect(next != nil)
        #expect(tap.progress.map(\.position) == [position(6)])
    }

    /// A group that went on without its majority has other entries where the former log had some that are stored.
    @Test func anotherLogIsNotTakenForTheStoredOne() throws {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        tap.hold(run(0, 100), at: start) { _ in }
        tap.didStore(GroupID(1), through: position(110))
        var later = run(100, 105)
        later.terms = [position(101, 9)]
        tap.hold(later, at: start) { _ in }
        tap.follow([
            UploadAssignment(
                group: GroupID(1), number: 1, stored: LogIndex(110), storedTerm: Term(1))
        ])
        let next = tap.nextToSend(at: start)
        let shipment = try #require(next)
        #expect(shipment.parts.map(\.run) == [later])
        tap.didSend(shipment, isStored: true, at: start)
        #expect(tap.progress.map(\.position) == [position(105, 9)])
        #expect(tap.report("", at: start).assignments[0].gap != .none)
    }

    /// The last replica of a group takes its log with it, and with that where the keys went.
    @Test func theEndOfARemovedReplicaIsStored() throws {
        var tap = ChangeTap(bounds: ChangeTap.Bounds(spoolBytes: 0, memoryBytes: 8 << 30))
        let assignment = UploadAssignment(
            group: GroupID(1), number: 1, stored: .none, storedTerm: .none)
        tap.hold(run(0, 5), at: start) { _ in }
        tap.follow([assignment])
        tap.forget(GroupID(1))
        // The controller knows no such group any more.
        tap.follow([])
        let next = tap.nextToSend(at: start)
        let shipment = try #require(next)
        #expect(shipment.parts.map(\.run) == [run(0, 5)])
        tap.didSend(shipment, isStored: true, at: start)
        let spooled = tap.nextToSpool(at: start)
        #expect(spooled == nil)
        #expect(tap.end(of: GroupID(1)) == nil)

        // Others have what a replica without the duty held.
        tap.hold(run(0, 5), at: start) { _ in }
        tap.forget(GroupID(1))
        #expect(tap.end(of: GroupID(1)) == nil)
    }
}
