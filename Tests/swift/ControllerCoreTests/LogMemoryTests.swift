// What a controller keeps of the reports of leaders.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct LogMemoryTests {
    /// Replica 1 leads; `matches` are of replicas 1, 2 and so on.
    private func leader(term: UInt64, applied: UInt64, matches: [UInt64]) -> ReplicaReport {
        ReplicaReport(
            group: GroupID(1), replica: ReplicaID(1), role: .leader, state: .active,
            term: Term(term), lastTerm: Term(term), lastIndex: LogIndex(matches[0]),
            commit: LogIndex(applied), applied: LogIndex(applied), leader: ReplicaID(1),
            isServing: true,
            members: matches.enumerated().map { index, match in
                MemberReport(
                    replica: ReplicaID(UInt32(index + 1)), role: .voter, match: LogIndex(match),
                    snapshotBytes: nil)
            })
    }

    private func held(after reports: ReplicaReport...) -> [UInt64?] {
        var memory = LogMemory()
        for report in reports { memory.observe(report) }
        return (1...3).map { memory.reminder(of: ReplicaID($0))?.index.rawValue }
    }

    /// The rest may be replaced, or is not on the leader's own disk yet.
    @Test func onlyWhatTheLeaderAppliedCounts() {
        #expect(held(after: leader(term: 2, applied: 8, matches: [10, 9, 3])) == [8, 8, nil])
    }

    @Test func aMatchThatFallsIsNotForgotten() {
        let before = leader(term: 2, applied: 8, matches: [8, 8, 8])
        #expect(held(after: before, leader(term: 2, applied: 9, matches: [9, 2, 9])) == [9, 8, 9])
    }

    /// After a revival logs may be shorter than they were.
    @Test func theNewestTermCounts() {
        let old = leader(term: 2, applied: 8, matches: [8, 8, 8])
        let new = leader(term: 1_003, applied: 5, matches: [5, 5])
        #expect(held(after: old, new) == [5, 5, nil])
        #expect(held(after: old, new, old) == [5, 5, nil])
    }

    @Test func oneThatIsAloneIsNotReminded() {
        let old = leader(term: 2, applied: 8, matches: [8, 8, 8])
        #expect(held(after: old, leader(term: 1_003, applied: 5, matches: [5])) == [nil, nil, nil])
    }
}
