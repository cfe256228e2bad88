import KVBase
import ReplicationCore
import Testing

@testable import NodeCore

@Suite struct EntryTimeTests {
    private func at(_ milliseconds: UInt64) -> Timestamp { Timestamp(milliseconds: milliseconds) }
    private let future = Sequencer(time: 900_000 * 1_000_000, counter: 0, node: NodeID(1))

    @Test func onlyACorrectionSetsTheGroupTimeBack() {
        var state = GroupState(membership: .empty)
        state.floor = future
        state.beginBatch(at: EntryTime(at(100)))
        #expect(state.time == at(900_000))
        state.beginBatch(at: EntryTime(at(100), isCorrection: true))
        #expect(state.time(of: future) == at(100))
        // However many shards move in, they add no more than clocks may differ.
        for _ in 0..<3 {
            state.beginBatch(at: EntryTime(at(200)))
            state.inherit(future)
            #expect(state.time == at(700))
        }
        state.beginBatch(at: nil)
        #expect(state.time == at(900_000))
    }

    @Test func aLeaderCorrectsOnlyByAFreshAndConfirmedTime() {
        var clock = EntryClock()
        clock.didBecomeLeader(at: .origin)
        func turn(_ time: UInt64, group: UInt64, second: UInt64, isEstablished: Bool = true)
            -> EntryTime?
        {
            clock.advance(to: at(time), group: at(group), now: .origin + .seconds(second)) {
                isEstablished
            }
            return clock.current
        }
        #expect(turn(100, group: 9_000, second: 2) == EntryTime(at(100)))
        #expect(turn(90, group: 9_000, second: 3, isEstablished: false) == EntryTime(at(100)))
        #expect(turn(90, group: 1_090, second: 3) == EntryTime(at(100)))
        #expect(turn(90, group: 1_091, second: 3) == EntryTime(at(90), isCorrection: true))
        #expect(turn(95, group: 90, second: 3) == EntryTime(at(95)))
    }

    @Test(arguments: [nil, false, true] as [Bool?])
    func entriesAndAppliedRecordsKeepTheTime(isCorrection: Bool?) throws {
        let time = isCorrection.map { EntryTime(at(77), isCorrection: $0) }
        var queue = RequestQueue()
        queue.mark(nil)
        let index = queue.unlogged.startIndex
        let payload = queue.takePayload(of: index, base: future, time: time)
        let batch = try payload.withUnsafeBytes { try CommandBatch($0) }
        #expect(
            batch.time == time && batch.last == future && payload.count == (time == nil ? 20 : 28))
        let record = StorageLayout.encodeApplied(LogPosition(), floor: future, time: time?.time)
        #expect(try StorageLayout.decodeApplied(record).time == time?.time)
    }
}
