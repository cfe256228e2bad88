// What waits to be applied, over the turns of the loop.

import KVBase
import NodeCore
import ReplicationCore
import Testing

@testable import NodeRuntime

@Suite struct BacklogTests {
    private func entries(_ indexes: ClosedRange<UInt64>) -> [LogEntry] {
        indexes.map {
            LogEntry(term: Term(1), index: LogIndex($0), kind: .noop, payload: [])
        }
    }

    @Test func whatWasFetchedGoesWithItsEntry() {
        var backlog = Backlog()
        backlog.append(entries(1...2), at: .origin)
        backlog.fetched = FetchedRecords(records: [[1]], versions: [], bytesMax: 1)
        backlog.postpone()
        #expect(backlog.fetched != nil)
        backlog.skip(through: LogIndex(1))
        #expect(backlog.fetched == nil)
    }

    /// It ends with a checkpoint, which no later burst of writes is to cause.
    @Test func theReplayOfAStartEndsOnce() {
        var backlog = Backlog(recoveredThrough: LogIndex(8))
        var ends: [Bool] = []
        backlog.append(entries(1...4), at: .origin)
        backlog.didApply(2)
        backlog.endTurn()
        #expect(!backlog.isDue)
        ends.append(backlog.endReplay())
        backlog.resume()
        #expect(backlog.isDue)
        backlog.didApply(2)
        ends.append(backlog.endReplay())
        backlog.append(entries(5...8), at: .origin)
        backlog.endTurn()
        backlog.resume()
        backlog.didApply(4)
        ends.append(backlog.endReplay())
        #expect(ends == [false, true, false])
    }

    /// After a clean stop there is little or nothing to replay, so the first long backlog consists of new writes.
    @Test func aBurstOfNewEntriesIsNoReplay() {
        var backlog = Backlog(recoveredThrough: LogIndex(2))
        backlog.append(entries(2...4), at: .origin)
        backlog.didApply(1)
        backlog.endTurn()
        backlog.resume()
        backlog.didApply(2)
        let hasReplayed = backlog.endReplay()
        #expect(!hasReplayed)
    }

    @Test func countsTheBytesThatWait() {
        var backlog = Backlog()
        let growing = (1...5 as ClosedRange<UInt64>).map {
            LogEntry(
                term: Term(1), index: LogIndex($0), kind: .command,
                payload: Bytes(repeating: 0, count: Int($0)))
        }
        backlog.append(growing, at: .origin)
        var counts = [backlog.byteCount]
        backlog.didApply(1)
        counts.append(backlog.byteCount)
        backlog.skip(through: LogIndex(3))
        counts.append(backlog.byteCount)
        backlog.removeAll()
        #expect(counts + [backlog.byteCount] == [15, 14, 9, 0])
    }

    @Test func aWaitForRoomIsNoReplay() {
        var backlog = Backlog(recoveredThrough: LogIndex(1))
        backlog.append(entries(1...1), at: .origin)
        backlog.postpone()
        backlog.resume()
        backlog.didApply(1)
        let hasReplayed = backlog.endReplay()
        #expect(!hasReplayed)
    }

    @Test func whatASnapshotHasIsNotApplied() {
        var backlog = Backlog()
        backlog.append(entries(3...6), at: .origin)
        backlog.skip(through: LogIndex(4))
        #expect(backlog.entries.map(\.index) == [LogIndex(5), LogIndex(6)])
    }
}
