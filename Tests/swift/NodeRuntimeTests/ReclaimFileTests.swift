// Pending reclaims survive a restart.

import KVBase
import NodeCore
import ReplicatedLog
import ShardCore
import TestKit
import Testing

@testable import NodeRuntime

@Suite struct ReclaimFileTests {
    private let directory = TemporaryDirectory()
    private let first = KeyRange(start: [1], end: [2])
    private let second = KeyRange(start: [3], end: [4])

    @Test func rangesAreKeptUntilTheirRoundSucceeds() {
        let file = ReclaimFile(in: directory.path)
        var reclaims = file.load()
        func afterRestart() -> Reclaims.Work {
            if let work = reclaims.takeUnsaved() { file.save(work) }
            return file.load().left
        }
        reclaims.add(first, of: .lsm)
        _ = reclaims.begin(at: .origin, lacksSpace: false)
        reclaims.handOver()
        reclaims.add(second, of: .btree)
        #expect(afterRestart() == [.lsm: [first], .btree: [second]])
        let again = reclaims.takeUnsaved()
        #expect(again == nil)
        reclaims.end(at: .origin, failed: [])
        #expect(afterRestart() == [.btree: [second]])
        _ = reclaims.begin(at: .origin, lacksSpace: false)
        reclaims.end(at: .origin, failed: [.btree])
        #expect(afterRestart() == [.btree: [second]])
        _ = reclaims.begin(at: .origin + .seconds(60), lacksSpace: false)
        reclaims.end(at: .origin + .seconds(60), failed: [])
        #expect(afterRestart().isEmpty)
    }

    @Test func invalidContentIsIgnored() throws {
        let file = ReclaimFile(in: directory.path)
        file.save([.lsm: [.all, first]])
        #expect(file.load().left == [.lsm: [first]])
        try DurableFile.replace(directory.path + "/reclaims", with: [255, 255, 255, 255, 1])
        #expect(file.load().left.isEmpty)
    }
}
