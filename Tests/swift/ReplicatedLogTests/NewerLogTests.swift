// A log of a later version is told from a damaged one, and left alone.

import Checksum
import Glibc
import KVBase
import TestKit
import Testing

@testable import ReplicatedLog

@Suite struct NewerLogTests {
    /// A log of two segments; the second one holds a few batches.
    private func log() throws -> TemporaryDirectory {
        let directory = TemporaryDirectory()
        let harness = try LogHarness(directory)
        harness.create(1)
        for index: UInt64 in 1...12 {
            harness.append(1, index...index, bytes: 2_000)
            try harness.sync()
        }
        harness.log.close()
        try #require(directory.segments.count == 2)
        return directory
    }

    /// Writes `value` into a segment, with the right checksum behind what it covers.
    private func write(
        _ value: UInt32, to segment: String, at offset: Int, sealing header: Range<Int>,
        in directory: TemporaryDirectory
    ) {
        var writer = ByteWriter(continuing: directory.read(segment))
        writer.patch(value, at: offset)
        let sum = crc32c(Bytes(writer.bytes[header]))
        writer.patch(sum, at: header.upperBound)
        directory.write(segment, writer.take())
    }

    private func refusal(_ directory: TemporaryDirectory) -> DatabaseError? {
        do throws(DatabaseError) {
            try ReplicatedLog.refuseNewer(in: directory.path)
            return nil
        } catch {
            return error
        }
    }

    @Test func anOwnLogIsNone() throws {
        let directory = try log()
        #expect(refusal(directory) == nil)
        try ReplicatedLog.refuseNewer(in: directory.path + "/nowhere")
    }

    @Test(arguments: [0, 1])
    func aLaterVersionOfASegmentIsRefusedByName(index: Int) throws {
        let directory = try log()
        let segment = directory.segments[index]
        write(LogFormat.version + 1, to: segment, at: 4, sealing: 0..<32, in: directory)
        let before = directory.files.map { directory.read($0) }
        let error = refusal(directory)
        #expect(error?.fault == .newer && error?.code == .invalidRequest)
        #expect(
            error?.message
                == "\(directory.path)/\(segment) was written by a later version, in format 2; "
                + "this is \(Product.version), which supports formats up to 1. Install the later version. Nothing was changed."
        )
        #expect(directory.files.map { directory.read($0) } == before)
        let opened = #expect(throws: DatabaseError.self) { try LogHarness(directory) }
        #expect(opened?.fault == .newer)
    }

    @Test func aFlippedBitOfTheVersionIsDamage() throws {
        let directory = try log()
        let segment = directory.segments[1]
        let whole = directory.read(segment)
        for bit in 0..<32 {
            var bytes = whole
            bytes[4 + bit / 8] ^= 1 << UInt8(bit % 8)
            directory.write(segment, bytes)
            #expect(refusal(directory) == nil, "bit \(bit)")
            let error = #expect(throws: DatabaseError.self) { try LogHarness(directory) }
            #expect(error?.code == .storageFailed && error?.fault != .newer, "bit \(bit)")
        }
    }

    /// It would count as torn, and what was acknowledged in it would be cut off.
    @Test func aBatchOfALaterFormIsNoTornOne() throws {
        let directory = try log()
        directory.removeSyncMarker()
        let segment = directory.segments[1]
        let bytes = directory.read(segment)
        var last = LogFormat.alignment
        while let batch = bytes.withUnsafeBytes({ BatchHeader($0, at: last) }) {
            let next = LogFormat.align(last + LogFormat.batchHeaderBytes + Int(batch.bodyBytes))
            guard bytes.withUnsafeBytes({ BatchHeader($0, at: next) }) != nil else { break }
            last = next
        }
        write(
            LogFormat.batchMagic + 1, to: segment, at: last, sealing: last..<last + 44,
            in: directory)
        let before = directory.files.map { directory.read($0) }
        let error = #expect(throws: DatabaseError.self) { try LogHarness(directory) }
        #expect(error?.fault == .newer)
        #expect(error?.message.contains("\(segment): ") == true)
        #expect(error?.message.contains("at offset \(last); this is \(Product.version)") == true)
        #expect(directory.files.map { directory.read($0) } == before)
        var flipped = bytes
        flipped[last] ^= 1
        directory.write(segment, flipped)
        let opened = try LogHarness(directory)
        #expect(opened.log.recovery.tornTail != nil)
        opened.log.close()
    }

    /// A batch was torn so that the probe's header under it survived, and a client's value looks like a batch.
    @Test func whatLiesBehindAProbeIsNoBatch() throws {
        let directory = TemporaryDirectory()
        let harness = try LogHarness(directory)
        harness.create(1)
        try harness.sync()
        let before = harness.log.writeLatency.endedAt
        harness.log.probe()
        while harness.log.writeLatency.endedAt == before { sched_yield() }
        harness.log.close()
        let segment = directory.segments[0]
        let bytes = directory.read(segment)
        let probe = try #require(
            stride(from: LogFormat.alignment, to: bytes.count, by: LogFormat.alignment).first {
                let index = $0
                return bytes.withUnsafeBytes { BatchHeader($0, at: index) }?.flags
                    == BatchHeader.isProbe
            })
        let next = probe + LogFormat.alignment
        write(
            LogFormat.batchMagic + 1, to: segment, at: next, sealing: next..<next + 44,
            in: directory)
        let opened = try LogHarness(directory)
        #expect(opened.log.recovery.tornTail != nil)
        opened.log.close()
    }
}
