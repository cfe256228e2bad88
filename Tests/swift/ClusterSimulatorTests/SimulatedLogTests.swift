// The simulated log recovers what the real one does.

import KVBase
import ReplicatedLog
import ReplicationCore
import SimulatedHosts
import TestKit
import Testing

@testable import ClusterSimulator
@testable import NodeRuntime

@Suite struct SimulatedLogTests {
    /// Releases become durable when a segment starts, so the sizes are those at which both logs
    /// start one with every submission, or never.
    @Test(arguments: UInt64(1)...5, [1, 1 << 20])
    func recoversLikeTheRealLog(seed: UInt64, segmentBytes: Int) throws {
        let (directory, world) = (TemporaryDirectory(), World(seed: seed))
        defer { world.shutDown() }
        let process = world.addProcess(name: "node")
        process.start { _ in }
        let file = SimulatedLogFile(SimulatedDevice(process: process), segmentBytes: segmentBytes)
        var options = LogOptions()
        options.segmentBytes = segmentBytes
        options.operations.synchronize = { _ in 0 }
        options.operations.synchronizeDirectory = { _ in 0 }
        var entryCount = 0
        for _ in 0..<8 {
            let (real, expected) = try ReplicatedLog.open(
                directory: directory.path, options: options)
            let (simulated, found) = process.perform { file.open() }
            try #require("\(found)" == "\(expected)")
            entryCount += found.flatMap(\.entries).count
            let random = world.random.fork()
            let results = try Self.exercise(real, from: expected, random)
            #expect(
                try process.perform { try Self.exercise(simulated, from: found, random) } == results
            )
        }
        #expect(entryCount > 0)
    }

    @Test func aCrashKeepsWhatWasSyncedAndSometimesTheBatchInFlight() throws {
        var counts: Set<Int> = []
        for seed in UInt64(1)...20 {
            let world = World(seed: seed)
            defer { world.shutDown() }
            let process = world.addProcess(name: "node")
            let file = SimulatedLogFile(SimulatedDevice(process: process))
            let log = process.start { _ in file.open().0 }
            for id in UInt32(1)...3 {
                log.stageCreation(group: GroupID(id), replica: ReplicaID(id))
                _ = try process.perform { try log.submit() }
                if id == 1 { world.run(for: .seconds(1)) }
            }
            process.crash()
            file.crash()
            counts.insert(process.start { _ in file.open().1.count })
        }
        #expect(counts == [1, 2])
    }

    /// Makes random valid calls, closes the log, and returns the results of the calls.
    private static func exercise(
        _ log: any DiskLog, from recovered: [RecoveredGroup], _ random: SeededRandom
    ) throws -> [String] {
        defer { log.close() }
        var (random, results) = (random, [String]())
        var spans: [GroupID: (released: UInt64, last: UInt64)] = [:]
        for one in recovered {
            spans[one.group] = (one.compacted.index.rawValue, one.last.index.rawValue)
        }
        for _ in 0..<40 {
            let group = GroupID(UInt32(1 + random.below(3)))
            let replica = ReplicaID(group.rawValue)
            guard let (released, last) = spans[group] else {
                log.stageCreation(group: group, replica: replica)
                spans[group] = (0, 0)
                continue
            }
            let index = released + 1 + random.below(last - released + 1)
            let position = LogPosition(index: LogIndex(index), term: Term(1 + random.below(9)))
            var persist = Persist(ticket: PersistTicket(0))
            switch random.below(14) {
            case 0:
                log.stageRemoval(group: group)
                spans[group] = nil
            case 1:
                persist.snapshot = position
                log.stage(group: group, replica: replica, persist: persist)
                spans[group] = (index, index)
            case 2:
                let gaveUp = log.releaseAll(group: group, committed: position.index)
                results.append("\(gaveUp)")
                if gaveUp { spans[group] = (last, last) }
            case 3, 4:
                log.release(group: group, upTo: position)
                spans[group] = (index, max(index, last))
            case 5...8: results.append("\(log.hasStaged) \(try log.submit() ?? 0)")
            default:
                persist.hardState = HardState(term: position.term, vote: replica)
                persist.entries = (index...index + 3).map {
                    LogEntry(
                        term: position.term, index: LogIndex($0), kind: .command,
                        payload: [UInt8(random.below(256))])
                }
                log.stage(group: group, replica: replica, persist: persist)
                spans[group] = (released, index + 3)
            }
        }
        return results
    }
}
