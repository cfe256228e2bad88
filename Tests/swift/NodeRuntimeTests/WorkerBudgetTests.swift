import Glibc
import KVBase
import Synchronization
import Testing
import Threads

@testable import NodeRuntime

/// The kernel's clocks are the measure. A busy machine can only make the workers slower.
@Suite struct WorkerBudgetTests {
    private static var cpuTime: Nanoseconds {
        Nanoseconds(Instant(systemClock: CLOCK_THREAD_CPUTIME_ID).nanoseconds)
    }

    /// Runs `step` `count` times on each of two workers, and returns how long that took.
    private func run(_ budget: WorkerBudget, count: Int, _ step: @escaping @Sendable () -> Void)
        throws -> Nanoseconds
    {
        let threads = try (0..<2).map { try budget.makeThread(name: "test-\($0)") }
        let began = Instant.monotonic
        for thread in threads {
            thread.submit {
                for _ in 0..<count {
                    step()
                    WorkerThread.pacer?.pace(at: .step)
                }
            }
        }
        for thread in threads { thread.finish() }
        return Instant.monotonic - began
    }

    @Test func computingWorkersShareTheCPULimit() throws {
        let cpu = SharedTimeAccount()
        cpu.setLimit(100)
        let took = try run(WorkerBudget(cpu: [cpu]), count: 10) {
            let end = Self.cpuTime + .milliseconds(3)
            while Self.cpuTime < end {}
        }
        #expect(cpu.takeUsed() >= .milliseconds(60) && took > .milliseconds(500))
    }

    @Test func blockedWorkersUseTheDiskAndNotTheCPU() throws {
        let (cpu, disk) = (SharedTimeAccount(), SharedTimeAccount())
        disk.setLimit(200)
        let took = try run(WorkerBudget(cpu: [cpu], disk: disk), count: 5) { usleep(10_000) }
        #expect(cpu.takeUsed() < .milliseconds(50) && took > .milliseconds(400))
    }

    @Test func aWorkerWithALockKeepsItsDebtForLater() throws {
        let cpu = SharedTimeAccount()
        cpu.setLimit(1)
        cpu.charge(.seconds(1), began: .monotonic)
        let thread = try WorkerBudget(cpu: [cpu]).makeThread(name: "test")
        let done = Latch<Void>()
        thread.submit {
            usleep(3_000)
            WorkerThread.pacer?.pace(at: .stepUnderLock)
            done.open(())
        }
        #expect(done.wait(.seconds(60)) != nil && cpu.debt > .seconds(900))
        WorkerBudget(cpu: [cpu]).liftLimits()
        thread.finish()
    }

    @Test func otherThreadsHaveNoPacer() { #expect(WorkerThread.pacer == nil) }
}
