// A client's write that reaches an owner after a round has sealed its sequencer.

import KVBase
import QuorumCore
import Testing

@Suite struct LateWriteTests {
    /// The round's comparison may have missed the write. Once the floor is agreed, a merge takes such a write for a
    /// deleted one and drops it, so an owner that acknowledged it would lose it.
    @Test(arguments: [false, true]) func onlyAWriteAboveTheSealIsAcknowledged(isAgreed: Bool) {
        var replica = owner(1)
        let floor = sequencer(10)
        _ = replica.apply(.seal(floor), epoch: Epoch(1), isEmpty: true)
        if isAgreed { _ = replica.apply(.agree(floor), epoch: Epoch(1), isEmpty: true) }
        #expect(replica.agreed == (isAgreed ? floor : Sequencer.zero))
        for time in [7, 10, 11] as [UInt64] {
            let write = QuorumRecord(sequencer(time), value: [7])
            let (reply, record) = replica.response(
                .store(write, isNew: true), epoch: Epoch(1), held: nil, wallClock: 0)
            if time <= 10 {
                #expect(reply == .notTaken, "time \(time)")
                #expect(record == nil, "time \(time)")
            } else {
                #expect(reply == .stored)
                #expect(record == write)
            }
        }
    }
}
