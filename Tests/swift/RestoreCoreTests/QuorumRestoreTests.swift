// Planning the restore of a quorum table.

import BackupCore
import ControllerCore
import KVBase
import RestoreCore
import ShardCore
import Testing

@Suite struct QuorumRestoreTests {
    private func plan(at recoveryPoint: Sequencer?) throws -> RestoreRequest {
        try RestoreInquiry(
            table: "t", recoveryPoint: recoveryPoint, name: "old", cluster: 5, groups: 1
        )
        .plan(in: .quorumTable(backedUpUntil: [90, 70, 30]))
    }

    @Test func theLatestRecoveryPointNeedsAReadQuorum() throws {
        let latest = try plan(at: nil)
        #expect(latest.recoveryPoints == [Sequencer(endOf: 70)] && latest.hasEveryWrite)
        let later = #expect(throws: DatabaseError.self) { try plan(at: Sequencer(endOf: 71)) }
        #expect(later?.code == .unavailable)
    }

    @Test func aRecordsSequencerIsNoRecoveryPoint() {
        let error = #expect(throws: DatabaseError.self) {
            try plan(at: Sequencer(time: 20, counter: 0, node: NodeID(1)))
        }
        #expect(error?.code == .invalidRequest)
    }
}
