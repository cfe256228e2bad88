import KVBase
import Testing

@testable import ControllerCore

@Suite struct MetadataCopyScheduleTests {
    /// Returns the seconds until the next copy, if `key` changes right after one that has taken `cost`.
    private func wait(for key: Bytes?, cost: Nanoseconds = .zero, bytes: Int = 1_000) -> UInt64? {
        var schedule = MetadataCopySchedule()
        let begins = schedule.begin(now: .origin)
        #expect(begins)
        schedule.end(bytes: bytes, after: cost, now: .origin)
        if let key { schedule.didChange(key, now: .origin) }
        return (0...600).first { schedule.begin(now: .origin + .seconds($0)) }
    }

    @Test func copiesFollowChangesAtTheirOwnCost() {
        #expect(wait(for: nil) == nil)
        #expect(wait(for: StoreKey.security) == 1)
        #expect(wait(for: StoreKey.decision(1)) == 60)
        #expect(wait(for: StoreKey.security, cost: .seconds(2)) == 40)
        #expect(wait(for: StoreKey.security, bytes: 30_000_000) == 30)
    }

    @Test func holdersAreFewAndSpreadOverZones() {
        let nodes = "aaaaaabc".enumerated().map { (name: "n\($0.offset)", zone: "\($0.element)") }
        #expect(MetadataCopySchedule.holders(among: nodes) == [0, 6, 7, 1, 2])
    }
}
