import KVBase
import ShardCore
import Testing
import WireProtocol

@Suite struct LinkReportTests {
    private let links = (0..<UInt32(TransactionLink.countMax)).map {
        TransactionLink(
            first: ShardID($0 + 1), second: ShardID(7), isRefused: $0 % 2 == 0, client: "shop \($0)"
        )
    }

    private func decode(_ bytes: Bytes) throws -> LinkReport {
        try bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            return try LinkReport(from: &reader)
        }
    }

    @Test func aFullReportComesBack() throws {
        var writer = ByteWriter()
        LinkReport(links).encode(into: &writer)
        #expect(try decode(writer.bytes).links == links)
    }

    @Test func aTruncatedOrOversizedReportIsRefused() {
        var writer = ByteWriter()
        LinkReport(links).encode(into: &writer)
        #expect(throws: DatabaseError.self) { try decode(Bytes(writer.bytes.dropLast())) }
        links[0].encode(into: &writer)
        #expect(throws: DatabaseError.self) { try decode(writer.bytes) }
    }
}
