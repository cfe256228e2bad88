import KVBase
import Testing

@testable import NodeCore

private let mebibyte: UInt64 = 1 << 20

private let scarce = IOBudget.Pressure.scarce(share: TimeShare.guaranteed)

@Suite struct IOBudgetTests {
    private final class Disk {
        var budget = IOBudget(scrubLimit: 200 << 20)
        var now = Instant.origin + .seconds(100)

        init(limit: UInt64 = IOBudget.unlimited) { budget.setLimit(limit) }

        /// Each class uses every grant in full. Returns their bytes per second.
        @discardableResult
        func run(
            _ kinds: [IOClass], seconds: UInt64 = 10, pressure: IOBudget.Pressure = .none,
            peer: PeerLimit? = nil, step: IOStep = .budgeted
        ) -> [UInt64] {
            var totals = kinds.map { _ in UInt64(0) }
            for tick in 0..<seconds * 100 {
                if tick % 25 == 0 { budget.advance(pressure, now: now) }
                for (index, kind) in kinds.enumerated() {
                    guard let grant = budget.grant(kind, now: now) else { continue }
                    budget.charge(
                        kind, bytes: grant.bytes, peer: peer, step: step,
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

    @Test func clientsLowerOnlyTheRatesOfWorkWhoseTimeIsNotMeasured() {
        let disk = Disk()
        disk.run([], pressure: .clients)
        #expect(
            [IOClass.repair, .verify, .move, .backup].allSatisfy {
                disk.budget.rate(of: $0) == IOBudget.unlimited
            })
        #expect(
            isNear(disk.run([.move], pressure: .clients, step: .onLoop)[0], IOBudget.loopRateMax))
        let rate = IOBudget.ratePerCore * TimeShare.guaranteed / 1_000
        #expect(isNear(disk.run([.move], pressure: scarce, step: .onLoop)[0], rate))
        #expect(isNear(disk.run([.backup], pressure: scarce)[0], rate))
        #expect(isNear(disk.budget.rate(of: .move), IOBudget.unlimited))
        // A chunk on the event loop lasts less than 20 ms.
        #expect(UInt64(IOGrant(rate: rate).chunkBytes) < rate / 50)
    }

    /// Operators cannot allow next to nothing.
    @Test(arguments: zip([10, 1] as [UInt64], [8, 8] as [UInt64]))
    func aGroupIsNotKeptWaiting(limit: UInt64, least: UInt64) {
        let disk = Disk(limit: limit * mebibyte)
        for _ in 0..<10 {
            disk.run(IOClass.allCases, seconds: 1, pressure: scarce)
            #expect((least...max(least, limit)).contains(disk.budget.rate(of: .repair) / mebibyte))
        }
    }

    @Test func aLimitBelowTheFloorHolds() {
        let disk = Disk(limit: 100_000)
        for pressure in [.none, .clients, scarce] {
            #expect(isNear(disk.run([.move], pressure: pressure)[0], 100_000))
            #expect(disk.budget.rate(of: .move) == 100_000 && !disk.budget.isThrottled(.move))
        }
        let before = disk.budget.readyAt(.move)
        disk.budget.charge(.move, bytes: 50_000, peer: nil, now: disk.now)
        #expect(disk.budget.readyAt(.move) - before == .milliseconds(500))
    }

    @Test func theLowerLimitOfBothEndsHolds() {
        let disk = Disk(limit: 2 * mebibyte)
        #expect(isNear(disk.run([.move], peer: PeerLimit(mebibyte))[0], mebibyte))
        #expect(isNear(disk.run([.move], peer: PeerLimit())[0], 2 * mebibyte))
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

    @Test(arguments: [.none, scarce]) func repairGoesFirstAndNoClassStarves(
        pressure: IOBudget.Pressure
    ) {
        let disk = Disk()
        disk.run(IOClass.allCases, pressure: pressure)
        let rates = disk.run(IOClass.allCases, pressure: pressure)
        #expect(rates.allSatisfy { $0 > 100_000 })
        #expect(rates[IOClass.repair.rawValue] > 3 * rates[IOClass.move.rawValue])
    }

    @Test func theScrubRunsAtItsRateOrAQuarterOfIt() {
        let disk = Disk(limit: 8 * mebibyte)
        for pressure in [.none, .clients, scarce] {
            #expect(isNear(disk.run([.scrub], pressure: pressure)[0], 200 * mebibyte))
        }
        disk.run([.scrub, .move], seconds: 2)
        let rates = disk.run([.scrub, .move])
        #expect(isNear(rates[0], 50 * mebibyte) && isNear(rates[1], 8 * mebibyte))
    }

    @Test(arguments: [100, 2_000]) func expiryOutrunsWritesOnAStrainedDisk(recordBytes: Int) {
        let disk = Disk(limit: mebibyte)
        let written = SweepWork(bytes: 50_000 * recordBytes, removals: 50_000)
        disk.budget.observe(expiringWrites: written)
        let rates = disk.run([.scan, .expiry, .repair], pressure: scarce)
        #expect(rates[0] > written.bytes * 3 / 2 && rates[1] > written.cost * 3 / 2)
        disk.budget.observe(expiringWrites: SweepWork())
        #expect(disk.budget.rate(of: .expiry) <= 16 * mebibyte)
    }

    @Test func aCatchUpSlowsMovesAndDelaysNoRepair() {
        let disk = Disk(limit: 8 * mebibyte)
        disk.run([], seconds: 1)
        disk.budget.didCatchUp(bytes: 100 << 20)
        disk.budget.advance(.none, now: disk.now)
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

    @Test func aVerificationCountsHalfAgainstTheLimit() {
        let disk = Disk(limit: 4 * mebibyte)
        #expect(isNear(disk.run([.verify])[0], 8 * mebibyte))
        disk.run([.verify, .move])
        let rates = disk.run([.verify, .move])
        #expect(isNear(rates[0] / 2 + rates[1], 4 * mebibyte))
    }

    /// Even a slow copy counts, because the scans may be what makes it slow.
    @Test(arguments: [150, 900] as [UInt64]) func scansLeaveScarceTimeToACopy(share: UInt64) {
        let disk = Disk(limit: mebibyte)
        #expect(isNear(disk.run([.scan], pressure: .scarce(share: share))[0], 16 * mebibyte))
        #expect(isNear(disk.run([.scan, .move], pressure: .clients)[0], 16 * mebibyte))
        let rate = disk.run([.scan, .move], seconds: 60, pressure: .scarce(share: share))[0]
        #expect(isNear(rate, 4 * mebibyte * share / 1_000))
    }

    @Test func aStalledCopyIsNotThrottled() {
        let disk = Disk()
        disk.run([.move], pressure: .clients)
        #expect(!disk.budget.isThrottled(.move))
        disk.run([.move], pressure: scarce)
        #expect(disk.budget.isThrottled(.move))
        disk.run([], pressure: scarce)
        #expect(!disk.budget.isThrottled(.move))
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

    @Test(arguments: [0, 1, .max] as [UInt64]) func anyPeerLimitButZeroIsUsable(limit: UInt64) {
        let sent = PeerLimit(limit)
        var writer = ByteWriter()
        sent.encode(into: &writer)
        let received = writer.bytes.withUnsafeBytes { (buffer) -> PeerLimit? in
            var reader = ByteReader(buffer)
            return try? PeerLimit(from: &reader)
        }
        #expect(received == (limit == 0 ? nil : sent))
        #expect(Disk().run([.move], peer: received)[0] > 0)
    }
}
