import KVBase
import Testing
import WireProtocol

@Suite struct MetadataCopyTests {
    private static func header(term: UInt64, revision: UInt64) -> MetadataCopy.Header {
        MetadataCopy.Header(cluster: 7, term: Term(term), revision: Revision(revision), at: 1)
    }

    @Test func aCopyNeverGoesBack() {
        let held = Self.header(term: 5, revision: 100)
        #expect(Self.header(term: 5, revision: 101).supersedes(held))
        #expect(!Self.header(term: 4, revision: 101).supersedes(held))
        #expect(!Self.header(term: 6, revision: 51).supersedes(held))
    }

    @Test func onlyConsecutivePiecesMakeACopy() throws {
        let size = MetadataCopy.pieceBytes
        let copy = MetadataCopy(
            header: Self.header(term: 1, revision: 1),
            object: (0...2 * size).map { UInt8($0 % 251) })
        var assembler = MetadataCopyAssembler()
        func add(_ index: Int) throws -> MetadataCopy? {
            var writer = ByteWriter()
            copy.encodePiece(at: index * size, into: &writer)
            return try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try assembler.add(&reader)
            }
        }
        let results = try [0, 1, 0, 1, 2, 0].map(add)
        let isJoined = results == [nil, nil, nil, nil, copy, nil]
        #expect(isJoined)
        #expect(throws: DatabaseError.self) { try add(2) }
    }
}
