import KVBase
import Testing

@testable import NodeCore

@Suite struct UnreadFramesTests {
    private func append(_ bytes: Bytes, _ received: UInt32, to frames: inout UnreadFrames) {
        bytes.withUnsafeBytes { frames.append($0, (isRaftGroup: true, received: received)) }
    }

    @Test(arguments: 1...7) func turnsGoOnWhereTheLastOneEnded(share: Int) throws {
        var frames = UnreadFrames()
        append([1, 2, 3], 10, to: &frames)
        append([4], 20, to: &frames)
        append([5, 6], 30, to: &frames)
        var seen: [UInt32] = []
        while !frames.isEmpty {
            let end = seen.count + share
            try frames.read { (reader, frame) throws(DatabaseError) in
                while !reader.isAtEnd, seen.count < end {
                    seen.append(frame.received + UInt32(try reader.readUInt8()))
                }
            }
            #expect(frames.byteCount == max(0, 6 - end))
        }
        #expect(seen == [11, 12, 13, 24, 35, 36])
    }

    @Test(arguments: 0...7) func aLookTakesNothingAndEndsAtWhatCannotBeRead(count: Int) throws {
        var frames = UnreadFrames()
        for bytes: Bytes in [[1, 2], [3], [4, 0, 5], [6]] { append(bytes, 0, to: &frames) }
        var seen: Bytes = []
        let looked = frames.peek(atMost: count) { (reader, _) throws(DatabaseError) in
            let byte = try reader.readUInt8()
            guard byte > 0 else { throw DatabaseError(.malformed, "no request") }
            seen.append(byte)
            return true
        }
        #expect(seen == Bytes([1, 2, 3, 4].prefix(count)))
        #expect(looked == min(count, 5))
        let accepted = frames.peek(atMost: count) { (reader, _) throws(DatabaseError) in
            try reader.readUInt8() != 3
        }
        #expect(accepted == min(count, 2))
        #expect(frames.byteCount == 7)
    }

    /// Requests of two bytes; those that begin with an even one are taken out.
    @Test(arguments: 1...20 as ClosedRange<UInt64>) func siftingLeavesTheOthersInTheirOrder(
        seed: UInt64
    ) throws {
        var random = SeededRandom(seed: seed)
        var frames = UnreadFrames()
        var model: [[UInt32]] = []
        for number in 0..<200 as Range<UInt32> {
            for _ in 0..<random.below(3) {
                let bytes = (0..<2 + 2 * random.below(5)).map { _ in UInt8(random.below(256)) }
                append(bytes, number, to: &frames)
                model += stride(from: 0, to: bytes.count, by: 2).map {
                    [UInt32(bytes[$0]), UInt32(bytes[$0 + 1]), number]
                }
            }
            let bytesMax = Int(random.below(16))
            let left = frames.sift(bytesMax: bytesMax) { (reader, _) throws(DatabaseError) in
                try reader.readRaw(2)[0] % 2 == 0
            }
            let looked = model.prefix((bytesMax + 1) / 2)
            let staying = looked.filter { $0[0] % 2 == 1 }
            model.replaceSubrange(looked.indices, with: staying)
            #expect(left == staying.count && frames.byteCount == 2 * model.count)
            let count = Int(random.below(3))
            var read: [[UInt32]] = []
            try frames.read { (reader, frame) throws(DatabaseError) in
                while !reader.isAtEnd, read.count < count {
                    read.append(try reader.readRaw(2).map { UInt32($0) } + [frame.received])
                }
            }
            try #require(read == Array(model.prefix(count)))
            model.removeFirst(read.count)
        }
    }

    @Test func siftingEndsAtWhatCannotBeRead() throws {
        var frames = UnreadFrames()
        for bytes: Bytes in [[2, 1, 4, 0, 6], [8]] { append(bytes, 0, to: &frames) }
        let left = frames.sift(bytesMax: 100) { (reader, _) throws(DatabaseError) in
            let byte = try reader.readUInt8()
            guard byte > 0 else { throw DatabaseError(.malformed, "no request") }
            return byte % 2 == 0
        }
        var rest: Bytes = []
        try frames.read { (reader, _) throws(DatabaseError) in
            rest += try reader.readRaw(reader.remaining)
        }
        #expect(left == 2 && rest == [1, 0, 6, 8])
    }

    @Test func itIsFullAtTheBoundUntilItIsRead() throws {
        var frames = UnreadFrames()
        append([0], 0, to: &frames)
        #expect(frames.memoryBytes > 1 && !frames.isFull)
        append(Bytes(repeating: 0, count: UnreadFrames.bytesMax - 1), 0, to: &frames)
        #expect(frames.isFull)
        try frames.read { (reader, _) throws(DatabaseError) in
            _ = try reader.readRaw(reader.remaining)
        }
        #expect(frames.memoryBytes == 0 && !frames.isFull)
    }
}
