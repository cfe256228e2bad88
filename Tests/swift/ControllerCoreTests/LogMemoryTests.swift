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

    private func committed(after reports: ReplicaReport...) -> UInt64 {
        var memory = LogMemory()
        for report in reports { memory.observe(report) }
        return memory.committed.index.rawValue
    }

    /// The rest may be replaced, or is not on the leader's own disk yet.
    @Test func onlyWhatTheLeaderAppliedCounts() {
        #expect(committed(after: leader(term: 2, applied: 8, matches: [10, 9, 3])) == 8)
    }

    /// After an unsafe quorum recovery, logs may be shorter than they were.
    @Test func theNewestTermCounts() {
        let old = leader(term: 2, applied: 8, matches: [8, 8, 8])
        let new = leader(term: 1_003, applied: 5, matches: [5, 5])
        #expect(committed(after: old, new) == 5)
        #expect(committed(after: old, new, old) == 5)
    }
}
