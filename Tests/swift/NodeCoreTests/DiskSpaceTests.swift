// What is left of a file system, and for whom.

import KVBase
import NodeCore
import ReplicationCore
import Testing

@Suite struct DiskSpaceTests {
    private let total: UInt64 = 100 << 30

    @Test func aFollowerAcceptsTheWritesBeforeADropOnlyIfAllOfThemFit() {
        var space = DiskSpace()
        let payload = Bytes(repeating: 0, count: 1 << 20)
        let entries = [
            LogEntry(term: Term(1), index: LogIndex(1), kind: .command, payload: payload)
        ]
        _ = space.update(total: total, free: 20 << 20)
        #expect(space.canReachDrop(through: entries, commit: LogIndex(15)))
        #expect(!space.canReachDrop(through: entries, commit: LogIndex(25)))
        _ = space.update(total: total, free: 20 << 20, unflushed: 48 << 20)
        #expect(space.canReachDrop(through: entries, commit: LogIndex(15)))
        _ = space.update(total: total, free: 4 << 20)
        #expect(!space.canReachDrop(through: entries, commit: LogIndex(1)))
    }

    @Test func unflushedWritesCountAsUsedAndFitInTheReserve() {
        var space = DiskSpace()
        _ = space.update(total: total, free: total / 2)
        #expect(space.checkpointBytesMax == .max)
        let small: UInt64 = 420 << 20
        _ = space.update(total: small, free: 60 << 20)
        #expect(!space.isFull && space.checkpointBytesMax < DiskSpace.reserveBytes(of: small))
        space.didLog(bytes: 5 << 20)
        #expect(space.isMeasurementDue)
        _ = space.update(total: small, free: 60 << 20, unflushed: 48 << 20)
        #expect(space.isFull && !space.isMeasurementDue)
    }

    @Test func whatOthersAddEndsBeforeTheDiskDoes() {
        var space = DiskSpace()
        #expect(space.update(total: total, free: total / 2) == .makeReserve)
        #expect(!space.isFull && !space.isSpent)
        #expect(space.update(total: total, free: 512 << 20) == nil)
        #expect(space.isFull && !space.isSpent, "leaders elsewhere may still write here")
        // What the engines have yet to write finds room, twice.
        #expect(space.update(total: total, free: 127 << 20) == nil)
        #expect(space.isSpent)
        #expect(space.update(total: total, free: 31 << 20) == .giveUpReserve)
        #expect(space.update(total: total, free: 159 << 20) == nil)
        #expect(space.isFull && !space.isSpent)
    }
}
