// A backup beside the migration simulation: stored by replicas that come and go, and restored to any moment.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

/// A fault built into the backup on purpose: some restored state must differ.
public enum BackupCanary: Sendable, CaseIterable {
    /// Writes that took no effect count as changes.
    case undecided
    /// Records that a move copied count as changes of that moment.
    case importsAsChanges
    /// Changes that a page already has are put on top of it.
    case changesBelowPages
    /// How far a run is complete is told by a clock.
    case clockMarks
    /// Pages are taken while records are still being copied.
    case importingPages
    /// Pages and runs take the group's floor for their mark.
    case groupFloors
    /// Runs join wherever the next one begins.
    case trustedJoints
}

/// One run. Nothing of the backup is asked while it is made: at the end, and now and then before it, states of moments
/// drawn by the seed are put together as a restore would and compared with what was written.
public struct BackupSimulation {
    /// What a run did: a run that did little shows little.
    public struct Report: Sendable {
        public var restores = 0
        public var refusals = 0
        public var runs = 0
        public var overlaps = 0
        public var pages = 0
        public var folds = 0
        public var spans = 0
        public var gaps = 0
        /// Objects that end where a group's floor lies above its next writes.
        public var floorsAhead = 0
        public var deletions = 0
        /// Restores without an object that was there, and those that found another way.
        public var losses = 0
        public var detours = 0

        public init() {}

        public static func += (total: inout Report, run: Report) {
            total.restores += run.restores
            total.refusals += run.refusals
            total.runs += run.runs
            total.overlaps += run.overlaps
            total.pages += run.pages
            total.folds += run.folds
            total.spans += run.spans
            total.gaps += run.gaps
            total.floorsAhead += run.floorsAhead
            total.deletions += run.deletions
            total.losses += run.losses
            total.detours += run.detours
        }
    }

    /// Who stores the changes of a group, and from where on.
    struct Duty {
        /// 0: the leader, 1: the follower.
        var replica = 0
        var stored = 0
        /// What another replica has heard of it.
        var heard = 0
    }

    static let table = MigrationSimulation.table

    let canary: BackupCanary?
    var cluster: MigrationSimulation
    var random: SeededRandom
    var archive = Archive()
    /// By name of the object.
    var objects: [String: [RecordChange]] = [:]
    var assignments = [Duty](repeating: Duty(), count: MigrationSimulation.groupCount)
    /// Every version of each key.
    private var history: [Bytes: [RecordChange]] = [:]
    /// Nothing is ever missing, so every moment must be had.
    let isWhole: Bool
    /// Moments before it need not be had any more.
    var horizon = Sequencer.zero
    var names = 0
    var report = Report()

    public init(seed: UInt64, canary: BackupCanary? = nil) {
        self.canary = canary
        cluster = MigrationSimulation(seed: seed, canary)
        random = SeededRandom(seed: ~seed)
        isWhole = seed % 2 == 0
        for group in cluster.groups.indices { cluster.groups[group].keepsTaps = isWhole }
    }

    public mutating func run(events: Int) throws(Violation) -> Report {
        try cluster.begin()
        store(0, isSure: true)
        while cluster.report.events < events {
            try cluster.next()
            takeHistory()
            try step()
        }
        try cluster.finish(within: events + 50_000)
        try storeAll()
        takeHistory()
        for _ in 0..<30 { try check(at: someMoment()) }
        for _ in 0..<10 { try checkWithoutOne(at: someMoment()) }
        try checkNewest()
        return report
    }

    private mutating func takeHistory() {
        for write in cluster.written {
            history[write.key, default: []].append(
                RecordChange(
                    table: Self.table, key: write.key, sequencer: write.sequencer,
                    record: write.record))
        }
        cluster.written.removeAll(keepingCapacity: true)
    }

    private mutating func step() throws(Violation) {
        if let move = cluster.controller.move, case .activate = move.step {
            writeBeside(cluster.groupIndex(move.to))
        }
        for group in cluster.groups.indices { storeBelowFloor(group) }
        let group = Int(random.below(UInt64(MigrationSimulation.groupCount)))
        switch random.below(200) {
        case 0..<12: store(group)
        case 12, 13: cluster.propose(group, [])
        case 14, 15: takePage(group)
        case 16: changeDuty(group)
        case 17: fold()
        case 18 where !isWhole && random.chance(1, in: 4): losePower(group)
        case 19 where random.chance(1, in: 4): deleteSurplus()
        case 20: try check(at: someMoment())
        default: break
        }
    }

    /// A shard is about to come to the group. What is logged there meanwhile, for another one, may be dated before the shard's
    /// floor.
    private mutating func writeBeside(_ group: Int) {
        let target = cluster.groups[group]
        guard target.isBehind, random.chance(1, in: 8),
            let held = target.state.shards.elements.first(where: { $0.phase == .owned }),
            let key = MigrationSimulation.keys.first(where: { held.shard.range.contains($0) })
        else { return }
        let write = MigrationSimulation.operation(
            .put, shard: held.shard.id, epoch: held.shard.epoch, key: key, value: Bytes("7".utf8))
        cluster.propose(group, [(write, .none)])
    }

    /// Marks in all groups, then everything that was applied.
    private mutating func storeAll() throws(Violation) {
        for group in cluster.groups.indices {
            cluster.groups[group].propose([], wallClock: cluster.clock(group))
            try cluster.catchUp(group)
            assignments[group].replica = 0
            store(group, isSure: true)
            takePage(group)
        }
    }

    // MARK: Restores

    /// The time of some write, or just before it, or to where some run or page is complete.
    private mutating func someMoment() -> Sequencer {
        let keys = MigrationSimulation.keys
        let marks = archive.sets.flatMap(\.runs).map(\.mark) + archive.pages.map(\.header.floor)
        let versions = history[keys[Int(random.below(UInt64(keys.count)))]] ?? []
        guard !versions.isEmpty, random.chance(1, in: 2) else {
            return marks[Int(random.below(UInt64(marks.count)))]
        }
        let version = versions[Int(random.below(UInt64(versions.count)))].sequencer
        switch random.below(3) {
        case 0: return version
        case 1: return version.previous
        default: return Sequencer(endOf: version.time)
        }
    }

    /// The key's record as of the moment that the plan gives it.
    private func truth(_ key: Bytes, _ plan: RestorePlan) -> RecordChange? {
        guard let piece = plan.pieces.first(where: { $0.range.contains(key) }) else { return nil }
        let version = history[key]?.last { $0.sequencer <= piece.recoveryPoint }
        return version?.record == nil ? nil : version
    }

    /// The state is the one that was, or it is refused, which a whole backup does only for what is not stored yet.
    private mutating func check(at recoveryPoint: Sequencer) throws(Violation) {
        let coverage = Coverage(archive)
        let plan: RestorePlan
        do throws(CoverageGap) {
            plan = try coverage.plan(Self.table, at: recoveryPoint)
        } catch {
            report.refusals += 1
            switch error.reason {
            case .ends, .handover: break
            default:
                guard !isWhole || recoveryPoint < horizon else {
                    throw Violation(description: "\(recoveryPoint) cannot be had: \(error)")
                }
            }
            // What is said to be the nearest has to be there.
            let nearest = coverage.nearest(to: recoveryPoint, Self.table)
            for near in [nearest.before, nearest.after].compactMap({ $0 }) {
                guard let plan = try? coverage.plan(Self.table, at: near) else {
                    throw Violation(description: "\(near) is no moment near \(recoveryPoint)")
                }
                try compare(plan)
            }
            return
        }
        try compare(plan)
        report.restores += 1
    }

    /// Every key as of the last moment that is known of it: what there is of a cluster that is lost.
    private func checkNewest() throws(Violation) {
        guard let plan = try? Coverage(archive).plan(Self.table, at: nil) else {
            throw Violation(description: "no state at all can be had")
        }
        try compare(plan)
        guard isWhole else { return }
        for key in MigrationSimulation.keys {
            guard let last = history[key]?.last, truth(key, plan) != last, last.record != nil else {
                continue
            }
            throw Violation(description: "the newest state lacks \(last)")
        }
    }

    /// With any one object gone the same state comes out, or none.
    private mutating func checkWithoutOne(at recoveryPoint: Sequencer) throws(Violation) {
        guard let plan = try? Coverage(archive).plan(Self.table, at: recoveryPoint) else { return }
        let read = plan.pieces.compactMap(\.page?.name) + plan.changes.map(\.name)
        guard !read.isEmpty else { return }
        var damaged = archive
        damaged.unusable.insert(read[Int(random.below(UInt64(read.count)))])
        report.losses += 1
        guard let other = try? Coverage(damaged).plan(Self.table, at: recoveryPoint) else { return }
        report.detours += 1
        try compare(other)
    }

    private func compare(_ plan: RestorePlan) throws(Violation) {
        let found = restored(plan)
        let expected = MigrationSimulation.keys.compactMap { truth($0, plan) }
        guard found != expected else { return }
        let wrong = MigrationSimulation.keys.first { key in
            found.first { $0.key == key } != expected.first { $0.key == key }
        }
        throw Violation(
            description:
                "the state at \(plan.recoveryPoints) differs, first in key \(wrong ?? []): "
                + "restored \(found.first { $0.key == wrong }.map { "\($0)" } ?? "nothing"), written "
                + "\(expected.first { $0.key == wrong }.map { "\($0)" } ?? "nothing")")
    }

    /// As a restore does it: with little memory, so in several passes.
    private func restored(_ plan: RestorePlan) -> [RecordChange] {
        var plan = plan
        if canary == .changesBelowPages {
            for index in plan.pieces.indices { plan.pieces[index].floor = .zero }
        }
        var found: [RecordChange] = []
        var start: Bytes?
        while true {
            var newest = NewestChanges(for: plan, from: start, bytesMax: 600)
            for part in plan.changes {
                for change in objects[part.name] ?? [] { newest.add(change) }
            }
            var merge = StateMerge(newest.ordered())
            for piece in plan.pieces {
                guard let page = piece.page else { continue }
                for record in objects[page.name] ?? []
                where piece.range.contains(record.key) && newest.range.contains(record.key) {
                    let isUnchanged = record.key.withUnsafeBytes { key in
                        merge.advance(to: key) { found.append($0) }
                    }
                    if isUnchanged { found.append(record) }
                }
            }
            merge.finish { found.append($0) }
            guard let end = newest.range.end else { return found }
            start = end
        }
    }
}
