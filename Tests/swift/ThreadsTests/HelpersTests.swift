// Threads that join in: all have ended when the owner has withdrawn its offers.

import Glibc
import KVBase
import Synchronization
import Testing
import Threads

@Suite struct HelpersTests {
    @Test(arguments: [0, 1, 3, 9]) func theyWorkAtOnceUpToTheirNumber(asked: Int) {
        let helpers = Helpers(name: "helper", countMax: 3, processors: 2)
        let began = Semaphore()
        let ended = Mutex(0)
        let allBegan = Latch<Bool>()
        helpers.offer(to: asked) {
            began.signal()
            _ = allBegan.wait()
            usleep(10_000)
            ended.withLock { $0 += 1 }
        }
        for _ in 0..<min(asked, 3) { began.wait() }
        allBegan.open(true)
        helpers.withdrawAll()
        let count = ended.withLock { $0 }
        #expect(count == min(asked, 3))
    }

    @Test func noneWorksOnceTheOffersAreWithdrawn() {
        let helpers = Helpers(name: "helper", countMax: 4, processors: 2)
        let state = Mutex((round: 0, late: 0))
        for round in 0..<300 {
            helpers.offer(to: round % 5) {
                usleep(20)
                state.withLock { if $0.round != round { $0.late += 1 } }
            }
            if round % 3 == 0 { usleep(20) }
            helpers.withdrawAll()
            state.withLock { $0.round += 1 }
        }
        let late = state.withLock { $0.late }
        #expect(late == 0)
    }

    @Test(arguments: [0, 1, 3]) func eachPartIsDoneOnceWhenSharingReturns(count: Int) {
        let helpers = Helpers(name: "helper", countMax: 3, processors: 2)
        for parts in 0..<200 {
            let done = Mutex<[Int]>([])
            _ = helpers.share(parts: parts % 7, with: count) { part in
                if parts % 3 == 0 { usleep(100) }
                done.withLock { $0.append(part) }
            }
            let all = done.withLock { $0.sorted() }
            #expect(all == Array(0..<parts % 7))
        }
    }

    @Test func theOwnerWaitsForAPartThatAHelperHasTaken() {
        let helpers = Helpers(name: "helper", countMax: 1, processors: 2)
        let (owner, helperBegan) = (pthread_self(), Semaphore())
        let ended = Atomic(false)
        _ = helpers.share(parts: 2, with: 1) { _ in
            guard pthread_self() != owner else { return helperBegan.wait() }
            helperBegan.signal()
            usleep(20_000)
            ended.store(true, ordering: .relaxed)
        }
        let hasEnded = ended.load(ordering: .relaxed)
        #expect(hasEnded)
    }

    @Test func theOwnerDoesAllPartsBesideAHelperThatHangs() {
        let helpers = Helpers(name: "helper", countMax: 1, processors: 2)
        let gate = Latch<Bool>()
        helpers.offer(to: 1) { _ = gate.wait() }
        var done: [Int] = []
        _ = helpers.share(parts: 3, with: 1) { done.append($0) }
        // It comes to the offer afterwards, and finds nothing.
        let passed = Semaphore()
        helpers.offer(to: 1) { passed.signal() }
        gate.open(true)
        passed.wait()
        #expect(done == [0, 1, 2])
    }

    @Test func offersWaitInTheirOrderForAHelperThatIsAtWork() {
        let helpers = Helpers(name: "helper", countMax: 1, processors: 2)
        let (allOffered, ended) = (Latch<Bool>(), Semaphore())
        let done = Mutex<[Int]>([])
        for number in 0..<3 {
            helpers.offer(to: 1) {
                _ = allOffered.wait()
                done.withLock { $0.append(number) }
                ended.signal()
            }
        }
        allOffered.open(true)
        for _ in 0..<3 { ended.wait() }
        let order = done.withLock { $0 }
        #expect(order == [0, 1, 2])
    }
}
