// The codecs, searches and formatters that several subsystems share.

import KVBase
import Testing

@Suite struct SharedUtilityTests {
    @Test func listsAndOptionalsKeepTheirEncoding() throws {
        var writer = ByteWriter()
        writer.write(list: [NodeID(1), NodeID(258)])
        writer.write(optional: NodeID(3))
        writer.write(optional: NodeID?.none)
        #expect(writer.bytes == [2, 0, 0, 0, 1, 0, 0, 0, 2, 1, 0, 0, 1, 3, 0, 0, 0, 0])
        let (list, some, none) = try ByteReader.decode(writer.bytes) {
            (reader) throws(DatabaseError) in
            (
                try reader.readList(of: NodeID.self, elementBytesMin: 4),
                try reader.readOptional(NodeID.self), try reader.readOptional(NodeID.self)
            )
        }
        #expect(list == [NodeID(1), NodeID(258)])
        #expect(some == NodeID(3))
        #expect(none == nil)
    }

    @Test func decodingRefusesMissingAndTrailingBytes() throws {
        #expect(try NodeID.decode(NodeID(7).encoded()) == NodeID(7))
        #expect(throws: DatabaseError.self) { try NodeID.decode([7, 0, 0]) }
        #expect(throws: DatabaseError.self) { try NodeID.decode([7, 0, 0, 0, 0]) }
    }

    @Test(arguments: 0...8) func binarySearchAgreesWithALinearOne(bound: Int) {
        let slice = [0, 1, 3, 3, 3, 6].dropFirst()
        let expected = slice.firstIndex { $0 >= bound } ?? slice.endIndex
        #expect(slice.partitioningIndex { $0 >= bound } == expected)
    }

    @Test func formatsNumbersAndTimes() {
        #expect(zeroPadded(7, digits: 3) == "007")
        #expect(zeroPadded(1_234, digits: 3) == "1234")
        #expect(fixedPoint(5, digits: 2) == "0.05")
        #expect(fixedPoint(1_230, digits: 1) == "123.0")
        #expect(HexText.ascii([0x0A, 0xFF], prefix: [0x6B]) == Bytes("k0aff".utf8))
        #expect(Timestamp(milliseconds: 0).utc == "1970-01-01T00:00:00.000Z")
        #expect(Timestamp(milliseconds: 1_709_251_199_007).utc == "2024-02-29T23:59:59.007Z")
    }
}
