import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import Testing

@testable import NodeRuntime

struct SnapshotTransferTests {
    @Test func aFillEndsWithTheStoreAtOnePositionOfTheLog() throws {
        var (crashes, clearedRanges, resumedRounds) = (0, 0, 0)
        for seed: UInt64 in 0..<100 {
            let simulation = try SnapshotSimulation(seed: seed)
            let outcome = try simulation.run()
            #expect(outcome == .equal, "seed \(seed)")
            crashes += simulation.crashes
            clearedRanges += simulation.clearedRanges
            resumedRounds += simulation.resumedRounds
        }
        #expect(crashes > 100 && clearedRanges > 100 && resumedRounds > 100)
    }

    @Test(arguments: SnapshotSimulation.Canary.allCases)
    func theSimulationCatches(_ canary: SnapshotSimulation.Canary) throws {
        let isCaught = try (UInt64(0)..<300).contains {
            try SnapshotSimulation(seed: $0, canary: canary).run() == .different
        }
        #expect(isCaught)
    }

    /// Ten records, at entry 11 of term 1.
    private func source(keepsJournal: Bool = true) throws -> StoreFixture {
        let source = try StoreFixture()
        if keepsJournal {
            source.store.journal = try ChangeJournal(starting: source.store.id, in: source.engine)
        }
        for number in 0..<10 { try source.write(source.bytes(.put, "k\(number)", [1]), at: 2) }
        return source
    }

    private func pull(
        from source: StoreFixture, after progress: SnapshotPullProgress = SnapshotPullProgress(),
        bytesMax: Int = 1
    ) throws -> SnapshotResponse {
        let query = SnapshotPlan<Int>(resuming: progress, now: .origin)
            .query(for: ReplicaID(2), floor: .none, now: .origin)
        return try SnapshotPullReader(
            StoreView(of: source.store), into: CollectedRecords(bytesMax: bytesMax)
        )
        .respond(query)
    }

    private func advance(_ source: StoreFixture, to index: UInt64, term: UInt64) throws {
        source.store.begin()
        try source.store.setMembership(source.store.state.membership.encoded())
        source.store.endEntry(at: LogPosition(index: LogIndex(index), term: Term(term)))
        try source.store.commit()
    }

    @Test func aSmallGroupTakesOnePullAndStoresNoProgress() throws {
        let response = try pull(from: source(), bytesMax: 1 << 20)
        #expect(response.state?.applied.index == LogIndex(11))
        var plan = SnapshotPlan<Int>(now: .origin)
        plan.receive(response, blocks: [1], byteCount: 1, sliceBytes: 100, now: .origin)
        #expect(plan.steps.count == 2 && !plan.wantsPull)
    }

    @Test func pullsRunAtMostTwoSlicesAheadOfTheStoredProgress() throws {
        let source = try source()
        var plan = SnapshotPlan<Int>(now: .origin)
        var pulls = 0
        while plan.wantsPull {
            let response = try pull(from: source, after: plan.pulled)
            plan.receive(response, blocks: [1], byteCount: 1, sliceBytes: 3, now: .origin)
            pulls += 1
        }
        #expect(pulls == 6)
    }

    @Test func pulledBytesAreBufferedUntilTheirSliceIsIngested() throws {
        let source = try source()
        var plan = SnapshotPlan<Int>(now: .origin)
        for _ in 0..<4 {
            let response = try pull(from: source, after: plan.pulled)
            plan.receive(response, blocks: [1], byteCount: 1, sliceBytes: 3, now: .origin)
        }
        #expect(plan.bufferedBytes == 4)
        plan.didFinishStep()
        #expect(plan.bufferedBytes == 1 && plan.steps.count == 1)
        plan.didFinishStep()
        #expect(plan.bufferedBytes == 1 && plan.steps.isEmpty)
    }

    @Test(arguments: [13, 14, 15] as [UInt64])
    func aRevivedGroupDoesNotContinueACopyOfLostEntries(index: UInt64) throws {
        let (lost, revived) = (try source(), try source())
        let early = try pull(from: lost).progress
        try advance(lost, to: 14, term: 1)
        let late = try pull(from: lost, after: early).progress
        #expect(try pull(from: revived, after: late).kind == .behind)
        try advance(revived, to: index, term: 3)
        #expect(try pull(from: revived, after: late).kind == .cannotContinue)
        #expect(try pull(from: revived, after: early).kind == .scan)
    }

    @Test func aJournalThatBeganLaterDoesNotContinueACopy() throws {
        let source = try source(keepsJournal: false)
        let progress = try pull(from: source).progress
        try advance(source, to: 12, term: 1)
        source.store.journal = try ChangeJournal(starting: source.store.id, in: source.engine)
        try advance(source, to: 13, term: 1)
        #expect(try pull(from: source, after: progress).kind == .cannotContinue)
    }

    @Test func aSourceThatInstalledASnapshotDoesNotContinueACopy() throws {
        let source = try source()
        let progress = try pull(from: source).progress
        var contents = StoreContents(id: StoreID(2), state: source.store.state)
        contents.state.applied.index = LogIndex(20)
        try source.store.install(contents)
        #expect(source.store.journal == nil)
        #expect(try pull(from: source, after: progress).kind == .cannotContinue)
    }
}
