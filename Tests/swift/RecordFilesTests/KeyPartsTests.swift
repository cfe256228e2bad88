import KVBase
import RecordFiles
import Testing

@Suite struct KeyPartsTests {
    private static let key = Bytes("k".utf8)
    private static let (a, b): (Bytes, Bytes) = ([1], [2])

    private func numbers(_ range: Range<Int>) -> [Bytes] { range.map { Bytes("\($0)".utf8) } }

    private func digest(_ parts: KeyEntry.Content..., expires: UInt64? = nil) throws -> KeyDigest {
        var builder = KeyDigest.Builder()
        let digests = parts.indices.compactMap {
            builder.add(
                KeyEntry(key: Self.key, parts[$0], expires: expires, hasMore: $0 + 1 < parts.count))
        }
        try #require(digests.count == 1)
        return digests[0]
    }

    private func words(_ content: KeyEntry.Content, hasMore: Bool = false) -> [[String]] {
        KeyWrites.transactions(for: KeyEntry(key: Self.key, content, hasMore: hasMore)).map {
            step in
            step.map { $0.map { String(decoding: $0, as: UTF8.self) }.joined(separator: " ") }
        }
    }

    @Test func pagesAreJoinedIntoPartsAndTheLastIsNotEmpty() {
        var assembler = KeyAssembler(key: Self.key, .list, expires: 7)
        #expect(assembler.finish() == nil)
        let full = [0..<300, 300..<600, 600..<1_100, 0..<0].compactMap {
            assembler.add(.list(numbers($0)))
        }
        #expect(
            full == [KeyEntry(key: Self.key, .list(numbers(0..<600)), expires: 7, hasMore: true)])
        #expect(
            assembler.finish() == KeyEntry(key: Self.key, .list(numbers(600..<1_100)), expires: 7))
    }

    @Test func aHashThatFitsARecordIsOnePartWithoutRepeats() {
        var assembler = KeyAssembler(key: Self.key, .hash, expires: nil)
        for range in [0..<2_000, 1_990..<3_000] {
            #expect(assembler.add(.hash(numbers(range).map { .init(name: $0, value: []) })) == nil)
        }
        #expect(assembler.finish()?.fields.map(\.name) == numbers(0..<3_000))
    }

    @Test func aStreamKeepsItsHighestID() {
        var assembler = KeyAssembler(key: Self.key, .stream, expires: nil)
        #expect(
            assembler.finish(history: StreamHistory(lastID: .zero))?.content
                == .stream([], history: StreamHistory(lastID: .zero)))
        let items = [StreamItem(id: .init(5, 0), fields: [.init(name: [0x61], value: [0x62])])]
        _ = assembler.add(.stream(items))
        #expect(
            assembler.finish(history: StreamHistory(lastID: .init(4, 0)))?.content
                == .stream(items, history: StreamHistory(lastID: .init(5, 0))))
        #expect(
            words(.stream(items, history: StreamHistory(lastID: .init(7, 1)))) == [
                ["DEL k", "XADD k 5-0 a b", "XSETID k 7-1"]
            ])
        #expect(
            words(.stream([])) == [
                ["DEL k", "XADD k MAXLEN 0 0-1  ", "XSETID k 0-0 ENTRIESADDED 0"]
            ])
    }

    @Test func aStreamKeepsItsCounters() throws {
        let items = [StreamItem(id: .init(5, 0), fields: [.init(name: [0x61], value: [0x62])])]
        func stream(deleted: UInt64, added: UInt64) -> KeyEntry.Content {
            .stream(
                items,
                history: StreamHistory(
                    lastID: .init(5, 0), greatestDeletedID: .init(deleted, 0), entriesAdded: added))
        }
        #expect(
            words(stream(deleted: 3, added: 2))[0].last
                == "XSETID k 5-0 ENTRIESADDED 2 MAXDELETEDID 3-0")
        #expect(
            words(stream(deleted: 7, added: 2))[0].last
                == "XSETID k 7-0 ENTRIESADDED 2 MAXDELETEDID 7-0")
        let original = try digest(stream(deleted: 3, added: 2))
        #expect(try original.difference(from: digest(stream(deleted: 4, added: 2))) == .value)
        #expect(try original.difference(from: digest(stream(deleted: 3, added: 3))) == .value)
        #expect(
            try original.difference(
                from: digest(.stream(items, history: StreamHistory(lastID: .init(5, 0))))) == nil)

        // The entry was added after the counters had been read.
        var assembler = KeyAssembler(key: Self.key, .stream, expires: nil)
        _ = assembler.add(.stream(items))
        let earlier = StreamHistory(lastID: .zero, greatestDeletedID: .zero, entriesAdded: 0)
        #expect(assembler.finish(history: earlier)?.content == stream(deleted: 0, added: 1))
    }

    @Test func aFieldHoldsTheLargestValue() {
        func fits(_ valueBytes: Int) -> Bool {
            let field = KeyEntry.Field(name: Self.a, value: Bytes(repeating: 0, count: valueBytes))
            return ElementLimits.excess(in: .hash([field]))
                == nil
        }
        #expect(fits(Limits.valueBytesMax) && !fits(Limits.valueBytesMax + 1))
    }

    @Test func onlyASmallCollectionIsOneTransaction() {
        let most = CollectionWrites.chunkElementsMax
        #expect(words(.set(numbers(0..<most))).count == 1)
        #expect(words(.set(numbers(0..<most + 1))).isEmpty)
        #expect(words(.set([Self.a]), hasMore: true).isEmpty)
        let large = Bytes(repeating: 0, count: ElementLimits.elementBytesMax)
        #expect(
            CollectionWrites.chunks(.list([[], large, [], []]), of: Self.key).map(\.count) == [
                1, 1, 2,
            ])
    }

    @Test func aDigestIgnoresPartsAndTheOrderOfASet() throws {
        let (a, b) = (Self.a, Self.b)
        #expect(try digest(.list([a]), .list([b])).difference(from: digest(.list([a, b]))) == nil)
        #expect(try digest(.set([a, b]), .set([a])).difference(from: digest(.set([b, a]))) == nil)
        let fields = [KeyEntry.Field(name: a, value: b, expires: 5)]
        #expect(
            try digest(.hash(fields), .hash(fields)).difference(from: digest(.table(fields))) == nil
        )
    }

    @Test func aDigestNamesTheDifference() throws {
        let (a, b) = (Self.a, Self.b)
        func hash(_ name: Bytes, _ value: Bytes, _ expires: UInt64? = nil) -> KeyEntry.Content {
            .hash([.init(name: name, value: value, expires: expires)])
        }
        let cases: [(KeyEntry.Content, KeyEntry.Content, KeyDigest.Difference)] = [
            (.list([a]), .set([a]), .type), (.list([a, b]), .list([b, a]), .value),
            (.list([a + b]), .list([a, b]), .value), (.string([]), .string([0]), .value),
            (hash(a, b), hash(b, a), .value), (hash(a, b), hash(a, b, 5), .ttl),
            (
                .sortedSet([.init(member: a, score: 1)]), .sortedSet([.init(member: a, score: 2)]),
                .value
            ),
            (
                .stream([], history: StreamHistory(lastID: .zero)),
                .stream([], history: StreamHistory(lastID: .init(1, 0))), .value
            ),
        ]
        for (first, second, difference) in cases {
            #expect(try digest(first).difference(from: digest(second)) == difference)
        }
        let expiring = try digest(.string(a), expires: 5)
        #expect(expiring.difference(from: nil) == .missing)
        #expect(try expiring.difference(from: digest(.string(a)), tolerance: 1) == .ttl)
        #expect(try expiring.difference(from: digest(.string(a), expires: 6)) == .ttl)
        #expect(try expiring.difference(from: digest(.string(a), expires: 6), tolerance: 1) == nil)
    }
}
