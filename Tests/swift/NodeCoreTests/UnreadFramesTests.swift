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

    @Test func moreThanTheBoundIsRefused() throws {
        var frames = UnreadFrames()
        try append(Bytes(repeating: 0, count: UnreadFrames.bytesMax), 0, to: &frames)
        let error = #expect(throws: DatabaseError.self) { try append([0], 0, to: &frames) }
        #expect(error?.code == .overloaded)
    }
}
