import KVBase
import RecordFiles
import Testing

@Suite struct StreamGroupTests {
    private static let key = Bytes("s".utf8)

    private func group(pending count: Int, time: UInt64 = 5) -> StreamGroup {
        StreamGroup(
            name: [0xFF], lastDeliveredID: .init(7, 1), entriesRead: 3,
            consumers: [.init(name: [99], seenTime: time)],
            pending: (0..<count).map {
                .init(
                    id: .init(1, UInt64($0)), consumer: [99], deliveryTime: time, deliveryCount: 2)
            })
    }

    private func entries(_ group: StreamGroup) -> [KeyEntry] {
        var assembler = KeyAssembler(key: Self.key, .stream, expires: nil)
        let full = group.parts.compactMap { assembler.add($0) }
        return full + [assembler.finish(history: StreamHistory(lastID: .init(7, 1)))!]
    }

    private func read(_ file: Bytes) throws(FileProblem) -> [KeyEntry] {
        var (reader, entries) = (KeyFileReader(), [KeyEntry]())
        reader.append(file)
        reader.finish()
        while let entry = try reader.next() { entries.append(entry) }
        return entries
    }

    private func digest(_ entries: [KeyEntry]) throws -> KeyDigest {
        var builder = KeyDigest.Builder()
        return try #require(entries.compactMap { builder.add($0) }.first)
    }

    @Test(arguments: [0, 1_200]) func aGroupSurvivesAFile(pendingCount: Int) throws {
        let written = entries(group(pending: pendingCount))
        #expect(written.count == (pendingCount == 0 ? 1 : 3))
        var (writer, file) = (KeyFileWriter(), Bytes())
        for entry in written { writer.append(entry, to: &file) }
        #expect(try read(file) == written)
        #expect(written.flatMap(\.groups).flatMap(\.pending).count == pendingCount)
    }

    @Test func digestsCompareGroupsWithoutTimesOrDivision() throws {
        var whole = KeyEntry(key: Self.key, .stream([]))
        let bare = try digest([whole])
        whole.groups = [group(pending: 1_200, time: 9)]
        let original = try digest([whole])
        #expect(try original.difference(from: digest(entries(group(pending: 1_200)))) == nil)
        #expect(try original.difference(from: digest(entries(group(pending: 1_199)))) == .value)
        #expect(original.difference(from: bare) == .value)
    }

    @Test(arguments: [
        #"{"lastDeliveredId":"1-0"}"#, #"{"name":"g"}"#,
        #"{"name":"g","lastDeliveredId":"1-0","entriesRead":-2}"#,
        #"{"name":"g","lastDeliveredId":"1-0","pending":[{"id":"1-0","consumer":"c"}]}"#,
        #"{"name":"g","lastDeliveredId":"1-0","consumers":[{"name":"c","seen":1}]}"#,
        #"{"name":"\#(String(repeating: "g", count: 1_025))","lastDeliveredId":"1-0"}"#,
    ])
    func anInvalidGroupIsRefused(group: String) {
        let line = #"{"key":"s","type":"stream","entries":[],"groups":[\#(group)]}"#
        #expect(throws: FileProblem.self) { try read(Bytes(line.utf8)) }
    }
}
