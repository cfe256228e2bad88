import KVBase
import Testing

@testable import NodeCore

private let mebibyte: UInt64 = 1 << 20

@Suite struct IORateControllerTests {
    @Test func thePaceFallsToTheFloorAndRisesAgain() {
        var rateLimiter = IORateController()
        func adjust(_ strains: UInt32...) {
            for strain in strains { rateLimiter.observe(strain: strain) }
            rateLimiter.adjust(used: rateLimiter.rate)
        }
        rateLimiter.observe(strain: 50)
        #expect(rateLimiter.rate == IORateController.cautious)
        for _ in 0..<10 { adjust(50) }
        for _ in 0..<10 where rateLimiter.rate > IORateController.floor {
            let last = rateLimiter.rate
            adjust(300)
            #expect(rateLimiter.rate < last)
        }
        #expect(rateLimiter.rate == IORateController.floor)
        // Just below the bound it stays; below that it rises a little at a time.
        adjust(90)
        #expect(rateLimiter.rate == IORateController.floor)
        adjust(70)
        #expect(rateLimiter.rate == IORateController.floor / 8 * 9)
        adjust(0)
        #expect(rateLimiter.rate == 18 * mebibyte)
        // One bad moment between two changes counts.
        adjust(200, 10)
        #expect(rateLimiter.rate < 11 * mebibyte)
    }

    /// The rates of two minutes in which the work uses all that it may. Strain follows the rate a second late.
    private func rates(strain: (_ rate: UInt64, _ step: Int) -> UInt32) -> [UInt64] {
        var rateLimiter = IORateController()
        rateLimiter.observe(strain: 1)
        var rates = [rateLimiter.rate, rateLimiter.rate]
        for step in 0..<240 {
            rateLimiter.observe(strain: strain(rates.suffix(2).max() ?? 0, step))
            rateLimiter.adjust(used: rateLimiter.rate)
            rates.append(rateLimiter.rate)
        }
        return Array(rates.dropFirst(10))
    }

    @Test func aCopyThatSlowsClientsStaysBelowTheRateThatHurts() {
        let rates = rates { rate, _ in rate > 10 * mebibyte ? 300 : 40 }
        #expect(rates.allSatisfy { $0 < 12 * mebibyte })
        #expect(rates.count { $0 > 10 * mebibyte } < rates.count / 5)
    }

    /// One second of strain in every `period` adjustments, whatever the rate.
    @Test(arguments: [2, 3, 5, 7]) func latencyWithAnotherCauseDoesNotPinACopy(period: Int) {
        let rates = rates { _, step in step % period < 2 ? 300 : 40 }
        #expect(rates.reduce(0, +) / UInt64(rates.count) > 11 * mebibyte)
    }

    @Test func strainWithoutBackgroundWorkLeavesTheNextCopyAModerateRate() {
        var rateLimiter = IORateController()
        for _ in 0..<10 {
            rateLimiter.observe(strain: 300)
            rateLimiter.adjust(used: 0)
        }
        #expect(rateLimiter.rate == IORateController.moderate)
        rateLimiter.observe(strain: 300)
        rateLimiter.adjust(used: rateLimiter.rate)
        #expect(rateLimiter.rate < IORateController.moderate)
    }

    @Test func anUnusedRateDoesNotGrowBesideClients() {
        var rateLimiter = IORateController()
        for _ in 0..<100 {
            rateLimiter.observe(strain: 10)
            rateLimiter.adjust(used: 0)
        }
        #expect(rateLimiter.rate == IORateController.cautious)
        rateLimiter.adjust(used: 0)
        #expect(rateLimiter.rate == IOBudget.unlimited)
    }
}

@Suite struct IOBudgetTests {
    private final class Disk {
        var budget = IOBudget(scrubLimit: 200 << 20)
        var now = Instant.origin + .seconds(100)

        init(limit: UInt64 = IOBudget.unlimited) { budget.setLimit(limit) }

        /// Each class uses every grant in full. Returns their bytes per second.
        @discardableResult
        func run(
            _ kinds: [IOClass], seconds: UInt64 = 10, strain: UInt32 = 0, peer: PeerLoad? = nil,
            serves: Bool = false, recordBytes: Int = .max
        ) -> [UInt64] {
            var totals = kinds.map { _ in UInt64(0) }
            for step in 0..<seconds * 100 {
                if step % 25 == 0 { budget.advance(strain: strain, now: now) }
                for (index, kind) in kinds.enumerated() {
                    guard let grant = budget.grant(kind, now: now) else { continue }
                    if serves { budget.didServe(bytes: grant.bytes) }
                    budget.charge(
                        kind, bytes: grant.bytes, records: grant.bytes / recordBytes, peer: peer,
                        now: now)
                    totals[index] += UInt64(grant.bytes)
                }
                now = now + .milliseconds(10)
            }
            return totals.map { $0 / seconds }
        }

        func grant(_ kind: IOClass) -> IOGrant? { budget.grant(kind, now: now) }
    }

    private func isNear(_ rate: UInt64, _ wanted: UInt64) -> Bool {
        rate * 20 >= wanted * 19 && rate * 20 <= wanted * 21
    }

    @Test(arguments: [64 << 20, IOBudget.unlimited] as [UInt64])
    func anIdleNodeIsCopiedAtFullSpeed(limit: UInt64) {
        let disk = Disk(limit: limit)
        for _ in 0..<5 {
            #expect(disk.budget.rate(of: .move) == limit && !disk.budget.isThrottled(.move))
            disk.run([.move], seconds: 1)
        }
    }

    @Test(arguments: [false, true]) func strainAtEitherEndSlowsAMoveUntilItEnds(isRemote: Bool) {
        let disk = Disk(limit: 64 * mebibyte)
        func run(_ strain: UInt32) -> UInt64 {
            let peer = PeerLoad(strain: isRemote ? strain : 0)
            return disk.run([.move], strain: isRemote ? 0 : strain, peer: peer)[0]
        }
        _ = run(300)
        #expect((IORateController.floor...IORateController.moderate).contains(run(300)))
        #expect(disk.budget.isThrottled(.move))
        // A chunk on the event loop lasts less than 20 ms.
        #expect(
            UInt64(IOGrant(rate: IORateController.floor).chunkBytes) < IORateController.floor / 50)
        for _ in 0..<2 { _ = run(10) }
        #expect(isNear(run(10), 64 * mebibyte) && !disk.budget.isThrottled(.move))
    }

    /// A gibibyte within 43 s, unless operators allow less; and they cannot allow next to nothing.
    @Test(arguments: zip([16_384, 64, 10, 1] as [UInt64], [24, 24, 10, 8] as [UInt64]))
    func aGroupIsNotKeptWaiting(limit: UInt64, least: UInt64) {
        let disk = Disk(limit: limit * mebibyte)
        for _ in 0..<10 {
            disk.run(IOClass.allCases, seconds: 1, strain: 500)
            #expect(disk.budget.rate(of: .repair) == least * mebibyte)
        }
    }

    @Test func aLimitBelowTheFloorHolds() {
        let disk = Disk(limit: 100_000)
        for strain in [0, 100, 200] as [UInt32] {
            #expect(isNear(disk.run([.move], strain: strain)[0], 100_000))
            #expect(disk.budget.rate(of: .move) == 100_000 && !disk.budget.isThrottled(.move))
        }
        let before = disk.budget.readyAt(.move)
        disk.budget.charge(.move, bytes: 50_000, peer: nil, now: disk.now)
        #expect(disk.budget.readyAt(.move) - before == .milliseconds(500))
    }

    @Test func theLowerLimitOfBothEndsHolds() {
        let disk = Disk(limit: 2 * mebibyte)
        #expect(isNear(disk.run([.move], peer: PeerLoad(limit: mebibyte))[0], mebibyte))
        #expect(isNear(disk.run([.move], peer: PeerLoad())[0], 2 * mebibyte))
        #expect(disk.budget.servedBytesMax(.move) == 128 << 10)
    }

    @Test func copiesShareTheLimitAndRepairGetsMost() {
        let disk = Disk(limit: 64 * mebibyte)
        disk.run([.repair, .move, .backup])
        let rates = disk.run([.repair, .move, .backup])
        #expect(isNear(rates[0], 48 * mebibyte))
        #expect(isNear(rates[1], 8 * mebibyte) && isNear(rates[2], 8 * mebibyte))
        disk.run([.move], seconds: 2)
        #expect(disk.budget.rate(of: .move) == 64 * mebibyte)
    }

    @Test(arguments: [0, 500] as [UInt32]) func repairGoesFirstAndNoClassStarves(strain: UInt32) {
        let disk = Disk()
        disk.run(IOClass.allCases, strain: strain)
        let rates = disk.run(IOClass.allCases, strain: strain)
        #expect(rates.allSatisfy { $0 > 100_000 })
        #expect(rates[IOClass.repair.rawValue] > 3 * rates[IOClass.move.rawValue])
    }

    @Test func eachClassHasItsFloor() {
        let disk = Disk()
        disk.run([], strain: 500)
        let floors = IOClass.allCases.map { disk.budget.rate(of: $0) >> 20 }
        #expect(floors == [24, 32, 16, 1, 16, 16, 50])
    }

    @Test func theScrubRunsAtItsRateOrAQuarterOfIt() {
        let disk = Disk(limit: 8 * mebibyte)
        for (strain, rate) in [(0, 200), (100, 200), (101, 50)] as [(UInt32, UInt64)] {
            #expect(isNear(disk.run([.scrub], strain: strain)[0], rate * mebibyte))
            #expect(!disk.budget.disturbsClients)
        }
        disk.run([.scrub, .move], seconds: 2)
        let rates = disk.run([.scrub, .move])
        #expect(isNear(rates[0], 50 * mebibyte) && isNear(rates[1], 8 * mebibyte))
    }

    @Test(arguments: [100, 2_000]) func expiryOutrunsWritesOnAStrainedDisk(recordBytes: Int) {
        let disk = Disk(limit: mebibyte)
        let written = SweepWork(bytes: 50_000 * recordBytes, removals: 50_000)
        disk.budget.observe(expiringWrites: written)
        let rates = disk.run([.scan, .expiry, .repair], strain: 500)
        #expect(rates[0] > written.bytes * 3 / 2 && rates[1] > written.cost * 3 / 2)
        disk.budget.observe(expiringWrites: SweepWork())
        #expect(disk.budget.rate(of: .expiry) <= 16 * mebibyte)
    }

    @Test func aCatchUpSlowsMovesAndDelaysNoRepair() {
        let disk = Disk(limit: 8 * mebibyte)
        disk.run([], seconds: 1)
        disk.budget.didCatchUp(bytes: 100 << 20)
        disk.budget.advance(strain: 0, now: disk.now)
        #expect(disk.budget.rate(of: .move) == mebibyte && disk.grant(.repair) != nil)
        disk.run([], seconds: 1)
        #expect(disk.budget.rate(of: .move) == 8 * mebibyte)
    }

    @Test func aSlowMoveDelaysNoOtherClassAndANewLimitEndsItsWait() {
        let disk = Disk(limit: 4 << 10)
        disk.budget.charge(.move, bytes: 1 << 20, peer: nil, now: disk.now)
        disk.run([])
        disk.budget.setLimit(4 << 10)
        #expect(disk.grant(.move) == nil)
        #expect(disk.grant(.repair)?.bytes == 512 << 10)
        #expect(disk.grant(.verify)?.bytes == 16 << 10)
        #expect(disk.grant(.scan)?.bytes == 8 << 20)
        disk.budget.setLimit(mebibyte)
        #expect(disk.grant(.move)?.bytes == 64 << 10)
    }

    @Test(arguments: [0, 500] as [UInt32]) func smallRecordsCostMoreOnlyBesideClients(
        strain: UInt32
    ) {
        let waits = [0, 100_000].map { records in
            let disk = Disk(limit: 16 * mebibyte)
            disk.run([], strain: strain)
            disk.budget.charge(.move, bytes: 8 << 20, records: records, peer: nil, now: disk.now)
            return disk.budget.readyAt(.move) - disk.now
        }
        #expect(strain == 0 ? waits[1] == waits[0] : waits[1] > waits[0] * 2)
    }

    @Test(arguments: [IOClass.move, .verify, .scrub])
    func smallRecordsAreThrottledByTheirNumber(kind: IOClass) {
        let rates = [128, 256, 512, 4_096].map { (recordBytes: Int) in
            let disk = Disk()
            disk.run([kind], seconds: 2, strain: 90, recordBytes: recordBytes)
            return disk.run([kind], strain: 90, recordBytes: recordBytes)[0]
        }
        #expect(isNear(4 * rates[0], rates[3]) && isNear(2 * rates[1], rates[3]))
        #expect(isNear(rates[2], rates[3]))
    }

    @Test func strainTakesMovesAndVerificationsToAFewThousandRecordsASecond() {
        for (kind, records) in [(IOClass.move, 8_192), (.verify, 16_384)] as [(IOClass, UInt64)] {
            let disk = Disk()
            var lowest = UInt64.max
            for _ in 0..<8 {
                disk.run([kind], seconds: 1, strain: 300, recordBytes: 128)
                lowest = min(lowest, disk.budget.rate(of: kind))
            }
            #expect(lowest / 128 < records * 3 / 2)
        }
    }

    @Test(arguments: zip([32, 256, 2_000], [8, 12, 24] as [UInt64]))
    func aRepairKeepsItsOwnFloor(recordBytes: Int, least: UInt64) {
        let disk = Disk()
        disk.run([.repair], strain: 500, recordBytes: recordBytes)
        #expect(
            isNear(disk.run([.repair], strain: 500, recordBytes: recordBytes)[0], least * mebibyte))
    }

    @Test func aVerificationCountsHalfAgainstTheLimit() {
        let disk = Disk(limit: 4 * mebibyte)
        #expect(isNear(disk.run([.verify])[0], 8 * mebibyte))
        disk.run([.verify, .move])
        let rates = disk.run([.verify, .move])
        #expect(isNear(rates[0] / 2 + rates[1], 4 * mebibyte))
    }

    @Test func aStalledCopyIsNotThrottled() {
        let disk = Disk()
        disk.run([.move], strain: 300)
        #expect(disk.budget.isThrottled(.move) && disk.budget.rate(of: .scan) == 4 * mebibyte)
        disk.run([], strain: 300)
        #expect(!disk.budget.isThrottled(.move))
    }

    @Test func servingDoesNotSlowReceiving() {
        let rates = Disk(limit: 8 * mebibyte).run([.move], serves: true)
        #expect(isNear(rates[0], 8 * mebibyte))
    }

    @Test func unchargedGrantsAreSpacedAndLeakNothing() {
        let disk = Disk(limit: 4 << 10)
        #expect(disk.grant(.move)?.bytes == 16 << 10)
        #expect(disk.grant(.move) == nil)
        disk.now = disk.now + .milliseconds(63)
        #expect(disk.grant(.move) != nil)
        disk.budget.charge(.move, bytes: 0, peer: nil, now: disk.now)
        #expect(disk.grant(.move) != nil)
    }

    @Test func latencyDuringACopyIsNoBaselineUnlessSlowingDownDoesNotHelp() {
        let disk = Disk()
        disk.run([.scan], strain: 10)
        #expect(!disk.budget.disturbsClients)
        disk.budget.didServe(bytes: 8 << 20)
        #expect(disk.budget.disturbsClients)
        disk.run([.move], seconds: 25, strain: 300)
        #expect(disk.budget.disturbsClients)
        disk.run([.move], strain: 300)
        #expect(!disk.budget.disturbsClients)
    }

    @Test(arguments: [0, 1, .max] as [UInt64]) func anyPeerLimitButZeroIsUsable(limit: UInt64) {
        let sent = PeerLoad(strain: .max, limit: limit)
        var writer = ByteWriter()
        sent.encode(into: &writer)
        let received = writer.bytes.withUnsafeBytes { (buffer) -> PeerLoad? in
            var reader = ByteReader(buffer)
            return try? PeerLoad(from: &reader)
        }
        #expect(received == (limit == 0 ? nil : sent))
        #expect(Disk().run([.move], peer: received)[0] > 0)
    }
}
