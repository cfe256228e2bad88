// Threads that join in: all have ended when the owner goes on.

import Glibc
import KVBase
import Synchronization
import Testing
import Threads

@Suite struct HelpersTests {
    @Test(arguments: [0, 1, 3, 9]) func theyWorkAtOnceUpToTheirNumber(asked: Int) {
        let helpers = Helpers(name: "helper", countMax: 3)
        let began = Semaphore()
        let ended = Mutex(0)
        let allBegan = Latch<Bool>()
        helpers.share(with: asked) {
            began.signal()
            _ = allBegan.wait()
            usleep(10_000)
            ended.withLock { $0 += 1 }
        } own: {
            for _ in 0..<min(asked, 3) { began.wait() }
            allBegan.open(true)
        }
        let count = ended.withLock { $0 }
        #expect(count == min(asked, 3))
    }

    @Test func noneWorksOnceTheOwnerGoesOn() {
        let helpers = Helpers(name: "helper", countMax: 4)
        let state = Mutex((round: 0, late: 0))
        for round in 0..<300 {
            helpers.share(with: round % 5) {
                usleep(20)
                state.withLock { if $0.round != round { $0.late += 1 } }
            } own: {
                if round % 3 == 0 { usleep(20) }
            }
            state.withLock { $0.round += 1 }
        }
        let late = state.withLock { $0.late }
        #expect(late == 0)
    }
}
