import KVBase
import Testing
import ValueCore

@Suite struct HashExcerptTests {
    private func encoded(_ names: [String]) -> UnsafeRawBufferPointer {
        var writer = ByteWriter()
        writer.write(list: names) { writer, name in writer.write(Bytes(name.utf8)) }
        return raw(writer.bytes)
    }

    /// As whoever asked reads it.
    private func value(of excerpt: HashExcerpt) throws -> StoredValue {
        try StoredValue(flags: excerpt.body[0], raw(excerpt.body.dropFirst()))
    }

    private func fields(of value: StoredValue) throws -> [String: NewValue] {
        var found: [String: NewValue] = [:]
        // Only what is there is in an excerpt, so no reader need know the time.
        var fields = try InlineHash(value).fields(at: Timestamp(milliseconds: 0))
        while let field = try fields.next() {
            found[String(decoding: field.name, as: UTF8.self)] = NewValue(field.value)
        }
        return found
    }

    @Test func anExcerptIsARecordOfItsOwn() throws {
        var names = Names()
        _ = names.call("HSET h a 1 b 22 c 3")
        let hash = try #require(try names.stored("h"))
        let some = try hash.excerpt(FieldNames(encoded(["c", "x", "a", "c"])), at: names.now)
        #expect(some.body == [4, 1, 2, 0x61, 0x31, 1, 2, 0x63, 0x33] && some.end == .never)
        #expect(try hash.excerpt(FieldNames(encoded([])), at: names.now).body == [4])
        #expect(try hash.excerpt(FieldNames(encoded(["x"])), at: names.now).body == [4])
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func onlyFieldsThatAreThereAreTold(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var names = Names()
        let all = (0..<8).map { String(repeating: "f", count: $0 % 3) + "\($0)" }
        for name in all where random.chance(2, in: 3) {
            _ = names.call("HSET h \(name) \(random.below(1_000))")
            guard random.chance(1, in: 2) else { continue }
            _ = names.call("HPEXPIRE h \(1 + random.below(20)) FIELDS 1 \(name)")
        }
        if random.chance(1, in: 3) { _ = names.call("PEXPIRE h 15") }
        names.now = names.now + random.below(15)
        guard let hash = try names.stored("h")?.found(at: names.now) else { return }

        let asked = (0..<random.below(6)).map { _ in all[Int(random.below(8))] }
        var expected: [String: NewValue] = [:]
        for name in asked {
            expected[name] = try InlineHash(hash).value(of: raw(name), at: names.now).map {
                NewValue($0)
            }
        }
        let some = try hash.excerpt(FieldNames(encoded(asked)), at: names.now)
        #expect(try fields(of: value(of: some)) == expected)
        #expect(some.end == expected.values.map(\.deadline).min() ?? .never)

        let whole = try value(of: hash.excerpt(.all, at: names.now))
        for name in all {
            let field = try InlineHash(hash).value(of: raw(name), at: names.now)
            #expect(try fields(of: whole)[name] == field.map { NewValue($0) })
        }
        // RENAME and COPY put it elsewhere.
        try names.apply(.replace(whole), to: "copy")
        #expect(names.records["copy"]?.deadline == hash.deadline)
    }

    @Test func whatIsNoListOfNamesIsRefused() {
        let longer = raw(Bytes(encoded(["a"])) + [0])
        #expect(throws: DatabaseError.self) { try FieldNames(longer) }
        #expect(throws: DatabaseError.self) { try FieldNames(raw([9, 0, 0, 0])) }
        let many = encoded(Array(repeating: "", count: Limits.commandFieldsMax + 1))
        #expect { try FieldNames(many) } throws: { ($0 as? DatabaseError)?.code == .tooLarge }
    }
}
