import EventLoop
import KVBase
import SimulatedHosts
import Testing
import Threads

@Suite final class ProcessTests {
    private final class Token: Sendable {}

    private let world = World(seed: 1)
    private let process: SimulatedProcess
    private var seen: [Int] = []

    init() {
        process = world.addProcess(name: "a")
        process.start { _ in }
    }

    deinit { world.shutDown() }

    private func mailbox() -> Mailbox<Int> {
        process.loop.makeMailbox(capacity: 100) { [unowned self] in seen += $0 }
    }

    @Test func timersFollowTheDriftingClock() {
        var elapsed: Nanoseconds?
        process.perform {
            let start = process.loop.now
            process.loop.schedule(after: .seconds(9)) { elapsed = EventLoop.monotonicNow() - start }
        }
        process.clock.setDrift(ppm: -100_000)
        #expect(world.run(timeout: .seconds(20)) { elapsed != nil })
        #expect((.seconds(9) ... .milliseconds(9_002)).contains(elapsed ?? .zero))
        #expect((10_000...10_002).contains(world.milliseconds))
    }

    @Test func theWallClockJumpsAlone() {
        let before = process.inspect { Instant.monotonic }
        process.clock.wallOffset = -5
        #expect(process.inspect { EventLoop.wallClockNanoseconds() } == SimulatedClock.epoch - 5)
        #expect(process.inspect { Instant.monotonic } == before)
        #expect(Host.virtual == nil)
    }

    @Test func repeatingTimersRestartAndCancel() {
        var timer: LoopTimer?
        timer = process.loop.schedule(after: .seconds(1), repeating: .seconds(1)) { [self] in
            seen.append(Int(world.milliseconds / 1_000))
            if seen.count == 2 { timer?.restart(after: .seconds(5)) }
            if seen.count == 4 { timer?.cancel() }
        }
        world.run(for: .seconds(20))
        #expect(seen == [1, 2, 7, 8])
    }

    @Test func eventsOfAPauseShareOneTurn() {
        process.loop.onTurnEnd { [unowned self] in seen.append(0) }
        for second in 1...2 {
            process.loop.schedule(after: .seconds(UInt64(second))) { [self] in seen.append(second) }
        }
        process.pause()
        world.run(for: .seconds(5))
        #expect(seen.isEmpty)
        process.resume()
        world.run(for: .seconds(1))
        #expect(seen == [1, 2, 0])
    }

    @Test func spentTimeDelaysLaterEvents() {
        process.loop.schedule(after: .zero) { [self] in process.spend(.seconds(3)) }
        process.loop.schedule(after: .seconds(1)) { [self] in seen.append(Int(world.milliseconds)) }
        world.run(for: .seconds(5))
        #expect(seen == [3_000])
    }

    @Test func workersKeepTheirOrderAndStallByName() throws {
        let mailbox = mailbox()
        try process.perform {
            let disk = try WorkerThread(name: "disk0")
            for job in 1...20 { disk.submit { _ = mailbox.post(job) } }
            try WorkerThread(name: "other").submit { _ = mailbox.post(0) }
        }
        process.stallWorkers(prefix: "disk", for: .seconds(2))
        world.run(for: .seconds(1))
        #expect(seen == [0])
        world.run(for: .seconds(2))
        #expect(seen == Array(0...20))
    }

    @Test(arguments: [true, false]) func endingAWorker(finishes: Bool) throws {
        let mailbox = mailbox()
        try process.perform {
            let worker = try WorkerThread(name: "worker")
            worker.submit { _ = mailbox.post(1) }
            if finishes { worker.finish() } else { worker.close() }
            worker.submit { _ = mailbox.post(2) }
        }
        world.run(for: .seconds(1))
        #expect(seen == (finishes ? [1] : []))
    }

    @Test func backgroundJobsNeedNoThread() {
        let jobs = BackgroundJobs(process.loop)
        process.perform {
            for job in 1...2 {
                jobs.run("job", { job }, { [self] in seen.append((try? $0.get()) ?? 0) })
            }
        }
        world.run(for: .seconds(1))
        jobs.close()
        #expect(seen == [1, 2])
    }

    @Test func aCrashFreesEverythingAtOnce() throws {
        weak var weakToken: Token?
        weak var weakLoop: EventLoop?
        var exits: [SimulatedProcess.Exit] = []
        try process.perform {
            let (token, loop) = (Token(), process.loop)
            (weakToken, weakLoop) = (token, loop)
            let never: @Sendable () -> Void = { Issue.record("\(token) outlived the crash") }
            loop.schedule(after: .zero, repeating: .seconds(1), never)
            loop.onTurnEnd(never)
            _ = loop.makeMailbox(capacity: 1) { (_: [Int]) in never() }.post(1)
            _ = try TCPListener(loop: loop, address: process.address(port: 1)) { _ in never() }
            try WorkerThread(name: "worker").submit(never)
            process.onExit { exits.append($0) }
        }
        process.crash()
        #expect(weakToken == nil && weakLoop == nil && !process.isRunning)
        process.start { _ in }
        world.run(for: .seconds(2))
        process.crash()
        #expect(exits == [.crashed])
    }
}
