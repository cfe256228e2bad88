import KVBase
import RecordFiles
import Testing

@Suite struct KeyFileTests {
    private static let time: UInt64 = 1_800_000_000_000
    private static let key = Bytes("k".utf8)

    private func read(_ file: Bytes, piece: Int = 7) throws(FileProblem) -> [KeyEntry] {
        var reader = KeyFileReader()
        var entries: [KeyEntry] = []
        for start in stride(from: 0, to: file.count, by: piece) {
            reader.append(Bytes(file[start...].prefix(piece)))
            while let entry = try reader.next() { entries.append(entry) }
        }
        reader.finish()
        while let entry = try reader.next() { entries.append(entry) }
        return entries
    }

    private func file(_ entries: [KeyEntry]) -> Bytes {
        var file: Bytes = []
        var writer = KeyFileWriter()
        for entry in entries { writer.append(entry, to: &file) }
        return file
    }

    @Test(arguments: [1, 7, 1 << 20]) func anyBytesSurviveARoundTrip(piece: Int) throws {
        let texts = ["", "a\"\\\r\n\t]},", "data:;base64,AA==", "\u{FEFF}é\u{2028}\u{7F}", "\0"]
        let samples = texts.map { Bytes($0.utf8) } + [Bytes(0...255)]
        let fields = samples.map {
            KeyEntry.Field(name: $0, value: $0, expires: $0.isEmpty ? Self.time : nil)
        }
        var entries = samples.map { KeyEntry(key: $0, .string($0), expires: UInt64(Int64.max)) }
        entries += [
            KeyEntry(key: Self.key, .hash(fields), expires: Self.time),
            KeyEntry(key: Self.key, .table(fields), hasMore: true),
            KeyEntry(key: Self.key, .table([])),
        ]
        let scores: [Double] = [
            -.infinity, -1.5, .leastNonzeroMagnitude, 0.1 + 0.2, .greatestFiniteMagnitude,
            .infinity,
        ]
        let plain = samples.map { KeyEntry.Field(name: [], value: $0) }
        let contents: [KeyEntry.Content] = [
            .hash(fields), .list(samples), .set(samples),
            .sortedSet(zip(samples, scores).map { .init(member: $0, score: $1) }),
            .stream([StreamItem(id: .init(.max, 1), fields: plain)]),
        ]
        for content in contents {
            entries += [
                KeyEntry(key: Self.key, content, expires: Self.time, hasMore: true),
                KeyEntry(key: Self.key, .init(empty: content.type), expires: Self.time),
                KeyEntry(key: Self.key, content),
            ]
        }
        entries.append(
            KeyEntry(key: Self.key, .stream([], history: StreamHistory(lastID: .init(.max, .max)))))
        let history = StreamHistory(
            lastID: .init(7, 0), greatestDeletedID: .init(6, 1), entriesAdded: .max)
        entries.append(KeyEntry(key: Self.key, .stream([], history: history)))
        #expect(try read(file(entries), piece: piece) == entries)
    }

    @Test func countersThatAnImportReproducesAreOmitted() {
        func line(_ history: StreamHistory) -> Bytes {
            file([KeyEntry(key: Self.key, .stream([], history: history))])
        }
        #expect(
            line(StreamHistory(lastID: .zero, greatestDeletedID: .zero, entriesAdded: 0))
                == line(StreamHistory(lastID: .zero)))
    }

    @Test func theEntriesOfAllLinesOfAStreamCount() throws {
        func stream(added: UInt64?) -> [KeyEntry] {
            let fields = [KeyEntry.Field(name: Self.key, value: [])]
            let history = StreamHistory(lastID: .init(2, 0), entriesAdded: added)
            return [
                KeyEntry(
                    key: Self.key, .stream([StreamItem(id: .init(1, 0), fields: fields)]),
                    hasMore: true),
                KeyEntry(
                    key: Self.key,
                    .stream([StreamItem(id: .init(2, 0), fields: fields)], history: history)),
            ]
        }
        let written = file(stream(added: 2) + stream(added: 3) + stream(added: 2))
        #expect(try read(written) == stream(added: nil) + stream(added: 3) + stream(added: nil))
    }

    @Test func anEditedFileIsRead() throws {
        let line =
            #"{ "fields": [ {"value":"", "field":"k"} ], "expires": null, "type": "hash", "key": "k" }"#
        let entry = KeyEntry(key: Self.key, .hash([.init(name: Self.key, value: [])]))
        #expect(try read(Bytes("\u{FEFF}\(line)\r\n\r\n\(line)".utf8)) == [entry, entry])
    }

    @Test func aTableCutAnywhereIsRefused() {
        let part = [KeyEntry.Field(name: Self.key, value: Self.key)]
        let first = KeyEntry(key: Self.key, .table(part), hasMore: true)
        let whole = file([first, KeyEntry(key: Self.key, .table([]))])
        for end in 1..<whole.count - 1 {
            #expect(throws: FileProblem.self) { try read(Bytes(whole[..<end])) }
        }
        let other = KeyEntry(key: [1], .table([]))
        #expect(throws: FileProblem.self) { try read(file([first, other])) }
    }

    @Test(arguments: [
        #""value":"v""#, #""type":"list""#, #""type":"string""#, #""type":"string","value":1"#,
        #""type":"string","value":"data:;base64,!""#, #""type":"string","value":"v","ttl":5"#,
        #""type":"string","value":"v","expires":1800000000"#, #""type":"string","value":"v"}{"#,
        #""type":"string","value":"v","fields":[]"#, #""type":"hash","fields":[]"#,
        #""type":"hash","fields":{"a":"1"}"#, #""type":"hash","fields":["a"]"#,
        #""type":"hash","fields":[{"field":"a","value":""},{"field":"a","value":""}]"#,
        #""type":"table","fields":[],"expires":1800000000000"#,
        #""type":"table","fields":[],"more":1"#, #""type":"string","value":"v","more":true"#,
        #""type":"list","elements":[]"#, #""type":"list","elements":[1]"#,
        #""type":"list","elements":["a"],"members":["a"]"#, #""type":"set","members":[null]"#,
        #""type":"set","members":["a"],"lastId":"1-0""#, #""type":"zset","members":["a"]"#,
        #""type":"zset","members":[{"member":"a"}]"#,
        #""type":"zset","members":[{"member":"a","score":"nan"}]"#,
        #""type":"zset","members":[{"member":"a","score":1e999}]"#,
        #""type":"stream","entries":[{"id":"1-0","fields":[]}]"#,
        #""type":"stream","entries":[{"id":"0-0","fields":[{"field":"a","value":""}]}]"#,
        #""type":"stream","entries":[{"id":"1","fields":[{"field":"a","value":""}]}]"#,
        #""type":"stream","entries":[{"id":"2-0","fields":[{"field":"a","value":""}]}],"lastId":"1-0""#,
        #""type":"stream","entries":[],"lastId":"1-0","more":true"#,
        #""type":"stream","entries":[],"entriesAdded":1"#,
        #""type":"stream","entries":[],"lastId":"1-0","entriesAdded":-1"#,
        #""type":"stream","entries":[{"id":"2-0","fields":[{"field":"a","value":""}]}],"lastId":"2-0","entriesAdded":0"#,
    ])
    func anInvalidLineIsNamed(members: String) {
        let text = "\n\n{\"key\":\"k\",\(members)}\n"
        #expect(#expect(throws: FileProblem.self) { try read(Bytes(text.utf8)) }?.line == 3)
    }

    @Test func linesHaveTheDocumentedForm() throws {
        let text = """
            {"key":"k","type":"table","fields":[{"field":"k","value":"k"}],"more":true}
            {"key":"k","type":"table","fields":[]}
            {"key":"k","type":"list","elements":["a","a"],"expires":1800000000000}
            {"key":"k","type":"set","members":["a"]}
            {"key":"k","type":"zset","members":[{"member":"a","score":1.5},{"member":"b","score":"-inf"}]}
            {"key":"k","type":"stream","entries":[{"id":"5-0","fields":[{"field":"a","value":"1"}]}],"lastId":"7-0"}

            """
        #expect(file(try read(Bytes(text.utf8))) == Bytes(text.utf8))
    }

    @Test func thePartsOfAKeyMustAgree() {
        let item = StreamItem(id: .init(5, 0), fields: [.init(name: [], value: [])])
        let first = KeyEntry(key: Self.key, .stream([item]), hasMore: true)
        for next in [
            KeyEntry(key: Self.key, .list([[]])), KeyEntry(key: Self.key, .stream([item])),
            KeyEntry(key: Self.key, .stream([]), expires: Self.time),
            KeyEntry(key: Self.key, .stream([], history: StreamHistory(lastID: .init(4, 9)))),
        ] {
            #expect(#expect(throws: FileProblem.self) { try read(file([first, next])) }?.line == 2)
        }
    }

    @Test func anOversizedMemberIsRefused() throws {
        func set(_ count: Int) -> Bytes {
            file([KeyEntry(key: Self.key, .set([Bytes(repeating: 0x61, count: count)]))])
        }
        #expect(try read(set(ElementLimits.memberBytesMax), piece: 1 << 20).count == 1)
        #expect(throws: FileProblem.self) {
            try read(set(ElementLimits.memberBytesMax + 1), piece: 1 << 20)
        }
    }

    @Test func aHashExpiresWithItsLastField() {
        let fields = [
            KeyEntry.Field(name: [1], value: [], expires: 5),
            .init(name: [2], value: [], expires: 7),
        ]
        let hash = KeyEntry(key: Self.key, .hash(fields))
        #expect([5, 6, 8].map { hash.unexpired(at: $0)?.fields.count } == [2, 1, nil])
        #expect(KeyEntry(key: Self.key, .hash(fields), expires: 3).unexpired(at: 4) == nil)
        let table = KeyEntry(key: Self.key, .table(fields), hasMore: true)
        #expect(table.unexpired(at: 8) == KeyEntry(key: Self.key, .table([]), hasMore: true))
    }

    @Test func aLargeHashIsMarkedUntilItsLastStepAndAlwaysHasItsTTL() {
        let fields = (0..<2_001).map { KeyEntry.Field(name: Bytes("\($0)".utf8), value: []) }
        let steps = KeyWrites.transactions(
            for: KeyEntry(key: Self.key, .hash(fields), expires: Self.time))
        let names = steps.map { $0.map { String(decoding: $0[0], as: UTF8.self) } }
        let write = ["HSET", "PEXPIREAT"]
        #expect(names == [["DEL"] + write, write, write, ["HDEL"] + write])
        #expect(steps.map { $0.joined().contains(KeyWrites.marker) } == [true, false, false, true])
        #expect(steps.last?[1].count == 2_002)
    }
}
