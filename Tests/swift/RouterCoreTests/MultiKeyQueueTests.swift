// The order of multi-key commands within a pipeline.

import KVBase
import Testing

@testable import RouterCore

@Suite struct MultiKeyQueueTests {
    private var queue = MultiKeyQueue()

    private mutating func add(_ slot: UInt32, _ keys: [UInt64], isWrite: Bool = false) {
        queue.append(MultiKeyQueue.Command(slot: slot, encoded: [], keys: keys, isWrite: isWrite))
    }

    @Test mutating func onlySnapshotReadsShareKeys() {
        add(0, [1, 2])
        add(1, [2, 3])
        add(2, [4], isWrite: true)
        queue.removeFirst()
        #expect((1...5).filter { queue.blocks([$0], isSnapshotRead: true) } == [4])
        #expect((1...5).filter { queue.blocks([$0], isSnapshotRead: false) } == [2, 3, 4])
    }

    @Test mutating func responsesAreHandledInOrder() {
        add(0, [1])
        add(1, [1])
        queue.receive(.success([7]), for: .init(slot: 1))
        let early = queue.takeResponse()
        queue.removeFirst()
        let due = queue.takeResponse()
        #expect(early == nil && due == .success([7]))
    }

    @Test mutating func aRetryOutdatesTheReadsThatDependOnIt() {
        for (slot, keys) in [[1, 2], [8, 9], [2, 3], [3, 4] as [UInt64]].enumerated() {
            add(UInt32(slot), keys)
        }
        queue.retryFirst(as: queue.first!)
        #expect(queue.blocks([4], isSnapshotRead: true))
        var outdated: [UInt32] = []
        while let first = queue.first {
            if queue.isFirstOutdated {
                outdated.append(first.slot)
                queue.retryFirst(as: first)
            }
            queue.removeFirst()
        }
        #expect(outdated == [2, 3] && !queue.blocks([4], isSnapshotRead: true))
    }
}
