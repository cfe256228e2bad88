import KVBase
import Testing

@testable import NodeCore

@Suite struct TimeShareTests {
    /// The shares used in a minute by work that would take `demand`. `delay` sees the use and the step, and 100 more
    /// than usual is tolerated.
    private func uses(demand: UInt64 = 2_000, delay: (UInt64, Int) -> UInt64) -> [UInt64] {
        var share = TimeShare()
        return (0..<240).map { step in
            let used = min(demand, share.limit ?? .max)
            share.adjust(used: used, delay: delay(used, step), hasClients: true) { _ in 100 }
            return used
        }
    }

    @Test func workThatDelaysNobodyIsNotLimited() {
        #expect(uses { _, _ in 100 }.allSatisfy { $0 == 2_000 })
    }

    @Test(arguments: [300, 700, 1_500] as [UInt64])
    func workSettlesNearWhatClientsLeave(room: UInt64) {
        let uses = uses { used, _ in used > room ? 500 : 0 }.dropFirst(20)
        #expect(uses.allSatisfy { $0 > room * 2 / 3 && $0 <= room * 5 / 4 })
    }

    @Test func theGuaranteedShareSurvivesAnyDelay() {
        let uses = uses { used, _ in used * 1_000 }
        #expect(
            uses.min() == TimeShare.guaranteed
                && uses.suffix(200).allSatisfy { $0 < 2 * TimeShare.guaranteed })
    }

    @Test func aLastingDelayWithAnotherCauseDoesNotPinACopy() {
        #expect(uses { _, _ in 900 }.suffix(200).allSatisfy { $0 == 2_000 })
    }

    @Test(arguments: [3, 8, 20]) func spikesWithAnotherCauseDoNotPinACopy(period: Int) {
        let uses = uses { _, step in step % period == 0 ? 900 : 0 }
        #expect(uses.reduce(0, +) / UInt64(uses.count) > 1_600)
    }

    @Test func aDelayWithoutBackgroundWorkDoesNotSlowTheNextCopy() {
        var share = TimeShare()
        for _ in 0..<10 { share.adjust(used: 20, delay: 900, hasClients: true) { _ in 0 } }
        #expect(share.limit == nil)
    }

    @Test func theLimitIsLiftedWhenTheDelayEnds() {
        var share = TimeShare()
        share.adjust(used: 200, delay: 900, hasClients: true) { _ in 0 }
        #expect(share.limit == TimeShare.guaranteed)
        for _ in 0..<20 { share.adjust(used: 0, delay: 0, hasClients: true) { _ in 0 } }
        #expect(share.limit == nil)
    }
}

@Suite struct TimeAccountTests {
    private let start = Instant.origin + .seconds(100)

    @Test(arguments: 0..<20 as Range<UInt64>) func workersTogetherGetTheirShare(seed: UInt64) {
        var random = SeededRandom(seed: seed)
        var account = TimeAccount()
        let limit = 50 + random.next() % 900
        account.setLimit(limit, now: start)
        var readyAt = [Instant](repeating: start, count: 1 + Int(random.next() % 4))
        while let began = readyAt.min(), began < start + .seconds(20) {
            let step = Nanoseconds.microseconds(100 + random.next() % 10_000)
            account.charge(step, began: began)
            readyAt[readyAt.firstIndex(of: began)!] = max(began + step, account.paidAt)
        }
        let used = account.takeUsed().thousandths(of: .seconds(20))
        #expect(used + 5 >= limit && used <= limit + 5)
    }

    @Test func idleTimeEarnsNoCredit() {
        var account = TimeAccount()
        account.setLimit(100, now: .origin)
        account.charge(.milliseconds(10), began: start)
        #expect(account.paidAt == start + .milliseconds(100))
    }

    @Test func aNewLimitAppliesToWhatIsOwed() {
        var account = TimeAccount()
        account.setLimit(100, now: start)
        account.charge(.milliseconds(10), began: start)
        account.setLimit(500, now: start)
        #expect(account.paidAt == start + .milliseconds(20))
        account.setLimit(nil, now: start)
        account.charge(.seconds(1), began: start)
        #expect(account.paidAt < start)
    }
}

@Suite struct BackgroundCPUTests {
    private var cpu = BackgroundCPU()

    /// Runs for `seconds`. The times are in thousandths, and the loop waits only beside more than the guaranteed share.
    private mutating func run(
        seconds: Int, requests: Int, loopWait: UInt64 = 0, foreground: UInt64 = 0,
        quota: UInt64? = nil
    ) {
        for _ in 0..<4 * seconds {
            var measured = BackgroundCPU.Interval(length: .milliseconds(250))
            (measured.requests, measured.quota) = (requests, quota)
            measured.loopWait = .microseconds(
                cpu.maintenanceLimit == TimeShare.guaranteed ? 0 : 250 * loopWait)
            measured.foregroundTime = .microseconds(250 * foreground)
            measured.maintenanceTime = .microseconds(250 * min(1_000, cpu.maintenanceLimit ?? .max))
            cpu.advance(measured)
        }
    }

    @Test mutating func onlyAWaitingLoopWithClientsSlowsACopy() {
        run(seconds: 5, requests: 0, loopWait: 900)
        #expect(cpu.maintenanceLimit == nil && !cpu.hasClients)
        run(seconds: 5, requests: 5_000, loopWait: 300)
        #expect(cpu.maintenanceLimit == nil && cpu.hasClients)
        run(seconds: 5, requests: 1, loopWait: 900)
        #expect(cpu.maintenanceLimit ?? .max < 200 && cpu.quotaLimit == nil)
    }

    @Test mutating func stalledClientsStillCount() {
        run(seconds: 5, requests: 1, loopWait: 900)
        run(seconds: 1, requests: 0, loopWait: 900)
        #expect(cpu.maintenanceLimit ?? .max < 200)
        run(seconds: 6, requests: 0, loopWait: 900)
        #expect(cpu.maintenanceLimit == nil)
    }

    @Test(arguments: [50, 250, 1_000, 8_000] as [UInt64])
    mutating func aQuotaIsNotExhaustedAndAlwaysLeavesAShare(quota: UInt64) throws {
        for foreground in [0, quota / 4, quota / 2, quota, 2 * quota] {
            run(seconds: 1, requests: 1, foreground: foreground, quota: quota)
            let limit = try #require(cpu.quotaLimit)
            #expect(limit >= min(TimeShare.guaranteed, quota / 3))
            if foreground <= quota / 2 { #expect(limit + foreground < quota * 9 / 10) }
        }
        run(seconds: 1, requests: 1)
        #expect(cpu.quotaLimit == nil)
    }
}

@Suite struct BackgroundDiskTimeTests {
    private var disk = BackgroundDiskTime()

    private mutating func run(
        isCopying: Bool, milliseconds: UInt64, intervals: Int = 40, hasClients: Bool = true
    ) {
        for _ in 0..<intervals {
            let busy = isCopying ? min(1_000, disk.limit ?? .max) : 0
            disk.advance(
                length: .seconds(1), busy: .milliseconds(busy),
                logLatency: .milliseconds(milliseconds),
                hasClients: hasClients)
        }
    }

    @Test(arguments: zip([1, 20] as [UInt64], [5, 39] as [UInt64]))
    mutating func aCopyYieldsOnlyToTheLatencyThatItAdds(usual: UInt64, tolerated: UInt64) {
        run(isCopying: false, milliseconds: usual)
        run(isCopying: true, milliseconds: tolerated)
        #expect(disk.limit == nil)
        run(isCopying: true, milliseconds: tolerated + 2, intervals: 7)
        #expect(disk.limit == TimeShare.guaranteed)
        run(isCopying: true, milliseconds: 500, hasClients: false)
        #expect(disk.limit == nil)
    }
}
