// Which read errors fail a restore.

import KVBase
import NodeCore
import Testing

@Suite struct BackupReadRetriesTests {
    private func isPermanent(after errors: [DatabaseError]) -> Bool {
        var retries = BackupReadRetries()
        for error in errors { retries.fail(error, now: retries.notBefore) }
        return retries.isPermanent
    }

    @Test func lossIsPermanentOnceConfirmed() {
        let round = [DatabaseError(.damaged, "checksum"), DatabaseError(.malformed, "lost")]
        #expect(!isPermanent(after: round))
        #expect(isPermanent(after: round + round))
    }

    @Test func anOutageIsWaitedFor() {
        #expect(
            !isPermanent(after: Array(repeating: DatabaseError(.unavailable, "503"), count: 99)))
    }

    @Test func aRefusalBecomesPermanent() {
        #expect(!isPermanent(after: Array(repeating: DatabaseError(.refused, "403"), count: 7)))
        #expect(isPermanent(after: Array(repeating: DatabaseError(.refused, "403"), count: 8)))
    }
}
