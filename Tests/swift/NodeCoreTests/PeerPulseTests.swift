import KVBase
import NodeCore
import ReplicationCore
import Testing

struct PeerPulseTests {
    private let tuning = Tuning()

    private func at(_ milliseconds: UInt64) -> Instant { .origin + .milliseconds(milliseconds) }

    @Test func peersWithoutSleepingGroupsAreNotWatched() {
        var pulse = PeerPulse()
        pulse.didHear(at: at(1_000))
        #expect(!pulse.isNeeded(at: at(1_000)))
        #expect(pulse.takeSilence(at: at(2_000), tuning) == nil)
        pulse.didSleep(at: at(2_000), tuning)
        #expect(pulse.isNeeded(at: at(4_100)) && !pulse.isNeeded(at: at(6_000)))
    }

    @Test func aSilenceIsReportedOnceForEachSleep() {
        var pulse = PeerPulse()
        pulse.didSleep(at: at(1_000), tuning)
        pulse.didHear(at: at(1_050))
        #expect(pulse.takeSilence(at: at(1_150), tuning) == nil)
        #expect(pulse.takeSilence(at: at(1_200), tuning) == at(1_050))
        #expect(pulse.takeSilence(at: at(1_250), tuning) == nil)
        pulse.didSleep(at: at(1_250), tuning)
        #expect(pulse.takeSilence(at: at(1_400), tuning) == at(1_250))
    }
}
