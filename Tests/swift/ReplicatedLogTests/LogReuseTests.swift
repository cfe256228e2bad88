// The file of a segment that nobody needs becomes that of a later one, with all that it held.

import Checksum
import Foundation
import KVBase
import ReplicationCore
import Synchronization
import TestKit
import Testing

@testable import ReplicatedLog

@Suite struct LogReuseTests {
    /// Leaves a closed log whose only segment has two batches, each of one entry, in front of stale ones.
    private func reused(_ directory: TemporaryDirectory) throws -> ClosedRange<UInt64> {
        let harness = try LogHarness(directory)
        harness.create(1)
        let first = try harness.churn(behind: 0, segments: 3)
        harness.append(1, first + 1...first + 1, bytes: 700)
        try harness.sync()
        harness.log.close()
        try #require(directory.segments.count == 1)
        let isStale = directory.read(directory.segments[0])[8_192...].contains { $0 != 0 }
        try #require(isStale)
        return first...first + 1
    }

    @Test(arguments: [(0, 2), (Int.max, 7)])
    func filesAreReusedWhileThereIsRoom(freeBytesMin: Int, files: Int) throws {
        let directory = TemporaryDirectory()
        let created = Atomic(0)
        var options = LogOptions.small
        options.spareFreeBytesMin = freeBytesMin
        options.operations.create = { path in
            created.add(1, ordering: .relaxed)
            return FileOperations.system.create(path)
        }
        let harness = try LogHarness(directory, options)
        harness.create(1)
        try harness.churn(behind: 0, segments: 6)
        harness.log.close()
        let count = created.load(ordering: .relaxed)
        #expect(count == files)
        #expect(directory.files.count == (freeBytesMin == 0 ? 2 : 1))
    }

    @Test(arguments: [false, true])
    func aStartLeavesNothingStale(isDiskFull: Bool) throws {
        let directory = TemporaryDirectory()
        let indexes = try reused(directory)
        var options = LogOptions.small
        if isDiskFull { options.operations.allocate = { _, _ in ENOSPC } }
        let again = try LogHarness(directory, options)
        #expect(again.group(1)?.entries == indexes.map { entry(1, $0, bytes: 700) })
        #expect(directory.files == directory.segments)
        #expect(directory.read(directory.segments[0]).dropFirst(4_096).allSatisfy { $0 == 0 })
        again.append(1, indexes.upperBound + 1...indexes.upperBound + 1)
        try again.sync()
        again.log.close()
        #expect(try LogHarness(directory).group(1)?.entries.count == 3)
    }

    @Test func trimmingFreesReleasedEntriesOnly() throws {
        let directory = TemporaryDirectory()
        let harness = try LogHarness(directory)
        harness.create(1)
        harness.append(1, 1...4, bytes: 1_000)
        try harness.sync()
        for (released, segment) in [(3, 1), (4, 2)] as [(UInt64, UInt64)] {
            harness.log.release(group: GroupID(1), upTo: position(1, released))
            harness.log.trim()
            try harness.sync()
            #expect(directory.segments.last == LogFormat.segmentName(segment))
        }
        harness.log.close()
        #expect(directory.segments.count == 1)
        #expect(try LogHarness(directory).group(1)?.last == position(1, 4))
    }

    /// The disk has kept what a place held before: a whole batch of a former segment.
    private func loseWrite(ofBatch index: Int, in directory: TemporaryDirectory) throws {
        let name = directory.segments[0]
        var bytes = directory.read(name)
        let (offset, stale) = (512 + index * 1_024, 512 + 8 * 1_024)
        let isBatch = bytes.withUnsafeBytes { BatchHeader($0, at: stale) != nil }
        try #require(isBatch)
        bytes[offset..<offset + 1_024] = bytes[stale..<stale + 1_024]
        directory.write(name, bytes)
    }

    @Test func aStaleBatchAtTheEndDoesNotCount() throws {
        let directory = TemporaryDirectory()
        let indexes = try reused(directory)
        try loseWrite(ofBatch: 1, in: directory)
        let error = #expect(throws: DatabaseError.self) { try LogHarness(directory) }
        #expect(error?.fault == .damaged, "the disk lost a write that it had synced")
        directory.removeSyncMarker()
        let again = try LogHarness(directory)
        #expect(again.log.takeWarning() == nil)
        #expect(again.group(1)?.entries == [entry(1, indexes.lowerBound, bytes: 700)])
    }

    /// The power failed when the last batch was on the disk, and the zeros behind it were not.
    @Test func aStaleValueWithAChecksumIsNoLaterForm() throws {
        let directory = TemporaryDirectory()
        let indexes = try reused(directory)
        var value = ByteWriter(reserving: LogFormat.batchHeaderBytes)
        for word in 1...11 as ClosedRange<UInt32> { value.write(word) }
        value.write(crc32c(value.bytes))
        var bytes = directory.read(directory.segments[0])
        let end = 512 + 2 * 1_024
        bytes.replaceSubrange(end..<end + value.count, with: value.bytes)
        directory.write(directory.segments[0], bytes)
        let again = try LogHarness(directory)
        #expect(again.log.recovery.tornTail?.contains("offset \(end):") == true)
        #expect(again.group(1)?.entries.count == indexes.count)
    }

    @Test func aStaleBatchBeforeTheEndIsDamage() throws {
        let directory = TemporaryDirectory()
        _ = try reused(directory)
        try loseWrite(ofBatch: 0, in: directory)
        let error = #expect(throws: DatabaseError.self) { try LogHarness(directory) }
        #expect(error?.fault == .damaged)
        #expect(error?.message.contains("the later batch") == true)
    }
}
