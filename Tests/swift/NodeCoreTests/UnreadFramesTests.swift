import KVBase
import Testing

@testable import NodeCore

@Suite struct UnreadFramesTests {
    private func append(_ bytes: Bytes, _ received: UInt32, to frames: inout UnreadFrames) throws {
        try bytes.withUnsafeBytes { try frames.append($0, (isLed: true, received: received)) }
    }

    @Test(arguments: 1...7) func turnsGoOnWhereTheLastOneEnded(share: Int) throws {
        var frames = UnreadFrames()
        try append([1, 2, 3], 10, to: &frames)
        try append([4], 20, to: &frames)
        try append([5, 6], 30, to: &frames)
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
        for bytes: Bytes in [[1, 2], [3], [4, 0, 5], [6]] { try append(bytes, 0, to: &frames) }
        var seen: Bytes = []
        let looked = frames.look(atMost: count) { (reader, _) throws(DatabaseError) in
            let byte = try reader.readUInt8()
            guard byte > 0 else { throw DatabaseError(.malformed, "no request") }
            seen.append(byte)
            return true
        }
        #expect(seen == Bytes([1, 2, 3, 4].prefix(count)))
        #expect(looked == min(count, 5))
        let accepted = frames.look(atMost: count) { (reader, _) throws(DatabaseError) in
            try reader.readUInt8() != 3
        }
        #expect(accepted == min(count, 2))
        #expect(frames.byteCount == 7)
    }

    @Test func moreThanTheBoundIsRefused() throws {
        var frames = UnreadFrames()
        try append(Bytes(repeating: 0, count: UnreadFrames.bytesMax), 0, to: &frames)
        let error = #expect(throws: DatabaseError.self) { try append([0], 0, to: &frames) }
        #expect(error?.code == .overloaded)
    }
}
