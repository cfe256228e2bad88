// Somebody deletes the files of a log that is open.

import Foundation
import KVBase
import ReplicationCore
import Synchronization
import TestKit
import Testing

@testable import ReplicatedLog

@Suite struct LogDeletionTests {
    private let directory = TemporaryDirectory()

    private func write(_ indexes: ClosedRange<UInt64>, to harness: LogHarness) throws {
        for index in indexes {
            harness.append(1, index...index, bytes: 700)
            try harness.sync()
        }
    }

    /// With 60 entries in several segments. It looks for its files behind its first write.
    private func reopened(_ options: LogOptions = .small) throws -> LogHarness {
        let first = try LogHarness(directory)
        first.create(1)
        try write(1...60, to: first)
        first.log.close()
        #expect(directory.segments.count > 2)
        return try LogHarness(directory, options)
    }

    private func deleteAll(leavingEmptyFiles: Bool = false) {
        for path in directory.segments.map({ directory.path + "/" + $0 }) {
            #expect(unlink(path) == 0)
            if leavingEmptyFiles { close(open(path, O_CREAT | O_WRONLY, 0o444)) }
        }
    }

    private func expectEntries(through last: UInt64) throws {
        let found = try LogHarness(directory).group(1)?.entries
        #expect(found == (1...last).map { entry(1, $0, bytes: 700) })
    }

    @Test(arguments: [false, true]) func theyArePutBackAndWrittenOn(isRotated: Bool) throws {
        let harness = try reopened()
        deleteAll(leavingEmptyFiles: isRotated)
        try write(61...100, to: harness)
        #expect(harness.log.takeWarning()?.contains("have been restored") == true)
        #expect(try harness.log.scrub.run(willRead: { _ in true }, didRead: { _ in }))
        harness.log.close()
        #expect(harness.log.takeWarning() == nil)
        try expectEntries(through: 100)
    }

    @Test func aStopPutsThemBack() throws {
        let harness = try reopened()
        try write(61...100, to: harness)
        deleteAll()
        harness.log.close()
        try expectEntries(through: 100)
    }

    @Test func whatNobodyNeedsStaysAway() throws {
        let harness = try reopened()
        try harness.churn(behind: 60, segments: 3)
        harness.log.close()
        #expect(harness.log.takeWarning() == nil)
        #expect(directory.segments.count == harness.log.segmentCount)
    }

    @Test func aCopyThatFailsLeavesNoPartAndNothingIsAcknowledged() throws {
        var options = LogOptions.small
        options.operations.create = { path in
            path.contains(LogFormat.segmentName(2)) ? -ENOSPC : FileOperations.system.create(path)
        }
        let harness = try reopened(options)
        deleteAll()
        #expect(throws: DatabaseError.self) { try write(61...61, to: harness) }
        harness.log.close()
        #expect(harness.log.takeWarning()?.contains("cannot be restored") == true)
        #expect(!directory.files.contains { $0.hasPrefix(LogFormat.segmentName(1)) })
    }

    /// The first write has used up the periodic check, so the second must notice by itself.
    @Test func noWriteIsAcknowledgedOnceTheDirectoryIsGone() throws {
        let harness = try reopened()
        try write(61...61, to: harness)
        try FileManager.default.removeItem(atPath: directory.path)
        for index: UInt64 in 62...63 {
            let error = #expect(throws: DatabaseError.self) {
                try write(index...index, to: harness)
            }
            #expect(error?.fault == .broken)
        }
        // The files are still open, so a stop can save them.
        #expect(mkdir(directory.path, 0o700) == 0)
        harness.log.close()
        let found = try LogHarness(directory).group(1)?.entries.prefix(61)
        #expect(found.map { Array($0) } == (1...61).map { entry(1, $0, bytes: 700) })
    }

    @Test func aWriteWaitsUntilThereIsSpaceToRestoreThem() throws {
        let refusals = Atomic(0)
        var options = LogOptions.small
        options.waitsForSpace = true
        options.operations.create = { path in
            let isFull =
                path.contains(LogFormat.segmentName(2))
                && refusals.add(1, ordering: .relaxed).oldValue < 3
            return isFull ? -ENOSPC : FileOperations.system.create(path)
        }
        let harness = try reopened(options)
        deleteAll()
        try write(61...61, to: harness)
        #expect(directory.segments.contains(LogFormat.segmentName(2)))
        harness.log.close()
        try expectEntries(through: 61)
    }
}
