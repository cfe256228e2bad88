import KVBase
import SecurityCore
import Testing

@Suite struct AccessRuleTests {
    private func rule(_ pattern: String, _ rights: String) throws -> AccessRule {
        let (permissions, scope) = try #require(AccessRule.parse(rights: rights))
        return AccessRule(GlobPattern(Bytes(pattern.utf8)), permissions, in: scope)
    }

    private func encode(_ rules: [AccessRule]) -> Bytes {
        var writer = ByteWriter()
        rules.encode(into: &writer)
        return writer.take()
    }

    private func decode(_ bytes: Bytes) throws -> [AccessRule] {
        try bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            return try [AccessRule](from: &reader)
        }
    }

    @Test(arguments: ["all", "read,write", "all@0", "read,drop@15", "write@channels"])
    func rightsSurviveTextAndBytes(rights: String) throws {
        let rules = try [rule("a@3*", rights), rule("", rights)]
        #expect(rules[0].rights == rights)
        #expect(try decode(encode(rules)) == rules)
    }

    @Test(arguments: ["all@", "all@x", "all@-1", "all@+1", "all@01", "all@256", "all@1@2", "x@1"])
    func invalidRightsAreRefused(rights: String) {
        #expect(AccessRule.parse(rights: rights) == nil)
    }

    /// Releases up to 0.4 read each rule as a pattern and one byte of permissions.
    @Test func anEarlierReleaseReadsNoPermissionInAScopedRule() throws {
        let rules = try [rule("*", "all@3"), rule("*", "all@channels"), rule("k*", "read")]
        let read = try encode(rules).withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return try reader.readList(elementBytesMin: 5) { (reader) throws(DatabaseError) in
                (try reader.readBytes(), TablePermissions(rawValue: try reader.readUInt8()))
            }
        }
        #expect(read.map { $0.1.intersection(.all) } == [[], [], .read])
        #expect(read[2].0 == Bytes("k*".utf8))
    }

    @Test func aTruncatedScopeIsAnError() {
        var writer = ByteWriter()
        writer.write(list: [Bytes([15])]) {
            $0.write($1)
            $0.write(UInt8(0x80))
        }
        let bytes = writer.take()
        #expect(throws: DatabaseError.self) { try decode(bytes) }
    }

    @Test func aCopyOfADatabaseMustNotGainReaders() throws {
        let caller = User(name: "ops", role: .operator)
        func reader(_ source: RecordScope, _ copy: RecordScope, _ rules: AccessRule...) -> Bool {
            SecurityState(users: [User(name: "app", rules: rules)])
                .unauthorizedReader(ofCopy: copy, from: source, by: caller) != nil
        }
        let (all, some) = try (rule("*", "read@2"), rule("k*", "read@2"))
        #expect(reader(.database(1), .database(2), all))
        #expect(reader(.table("t"), .database(2), some))
        #expect(!reader(.database(1), .database(3), all))
        #expect(!reader(.database(2), .database(1), all))
        #expect(!reader(.database(1), .table("t"), all))
        #expect(try reader(.database(1), .table("t"), rule("t", "read@0")))
        #expect(try !reader(.database(1), .database(2), some, rule("k*", "read@1")))
        #expect(try !reader(.database(1), .database(2), some, rule("*", "read@1")))
        #expect(try !reader(.database(1), .database(2), rule("*", "read@channels")))
    }
}
