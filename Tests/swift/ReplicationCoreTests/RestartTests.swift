// What a start makes of log and engine.

import KVBase
import ReplicationCore
import Testing

@Suite struct RestartTests {
    private func position(_ index: UInt64, _ term: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: Term(term))
    }

    /// A log that holds entries 11 to 13 of term 2, and let go up to 10 of term 1.
    private func restored(applied: LogPosition) -> RestoredState {
        RestoredState(
            hardState: HardState(term: Term(2)), applied: applied, membership: .empty,
            entries: (11...13).map {
                LogEntry(term: Term(2), index: LogIndex($0), kind: .noop, payload: [])
            }, compacted: position(10, 1))
    }

    @Test func theLogGoesOnWhereTheEngineStands() {
        for applied in [position(10, 1), position(11, 2), position(13, 2)] {
            #expect(Restart(of: restored(applied: applied), snapshot: nil) == .whole)
        }
        let new = RestoredState(
            hardState: HardState(), applied: LogPosition(), membership: .empty, entries: [],
            compacted: LogPosition())
        #expect(Restart(of: new, snapshot: nil) == .whole)
    }

    /// Entries 4 to 10 are nowhere.
    @Test func anEngineBehindTheLogIsNotTakenForWhole() {
        for snapshot in [nil, position(3, 1)] {
            let restart = Restart(of: restored(applied: position(3, 1)), snapshot: snapshot)
            #expect(restart == .engineBehind)
        }
    }

    @Test func onlyASnapshotMayBeAheadOfTheLog() {
        for applied in [position(20, 2), position(12, 3)] {
            #expect(Restart(of: restored(applied: applied), snapshot: applied) == .snapshotTaken)
            for other in [nil, position(5, 1)] {
                #expect(Restart(of: restored(applied: applied), snapshot: other) == .logBehind)
            }
        }
    }

    @Test func aMembershipOfAnotherFormIsFound() {
        var state = restored(applied: position(11, 2))
        state.entries[1].kind = .membership
        #expect(Restart(of: state, snapshot: nil) == .unreadable(LogIndex(12)))
        state.entries[1].payload = Membership.empty.encoded()
        #expect(Restart(of: state, snapshot: nil) == .whole)
    }

    /// A second loss does not make the first one forgotten.
    @Test func theLongestLogIsOwed() {
        var state = restored(applied: position(3, 1))
        state.discardLog()
        #expect(state.owed == position(13, 2))
        state.owed = position(50, 2)
        state.discardLog()
        #expect(state.owed == position(50, 2))
        state.owed = position(50, 1)
        state.discardLog()
        #expect(state.owed == position(13, 2))
    }
}
