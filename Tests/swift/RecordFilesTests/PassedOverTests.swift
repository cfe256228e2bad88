import KVBase
import Testing

@testable import RecordFiles

/// An import reads all of a file, or says what it has not.
@Suite struct PassedOverTests {
    private static let dump =
        "key\tvalue\na\tone\\ntwo\\\tx\\\ny\nb\tC:\\\\temp\\0\nc\t\\N\nd\t\"\\\\N\n\\.\n"

    @Test(arguments: [1, 2, 1 << 20]) func backslashesAreDecodedOnRequest(pieceBytes: Int) throws {
        let (records, notes) = try read(
            Self.dump, { $0.quoting = .backslash }, pieceBytes: pieceBytes)
        #expect(
            records == [
                record("a", "one\ntwo\tx\ny"), record("b", "C:\\temp\0"), record("d", "\"\\N"),
            ])
        #expect(notes.nulls.count == 1 && notes.nulls.line == 5)
        #expect(throws: FileProblem.self) {
            try read("key\tvalue\na\tC:\\users\n") { $0.quoting = .backslash }
        }
    }

    @Test func otherwiseTheyAreReported() throws {
        let file = "key\tvalue\na\tC:\\users\nb\tone\\ntwo\nc\t\\N\n"
        let (records, notes) = try read(file)
        #expect(records[1] == record("b", "one\\ntwo"))
        #expect(notes.backslashes.count == 2 && notes.backslashes.line == 3)
        #expect(try read(file) { $0.quoting = .literal }.notes.sentences.isEmpty)
    }

    @Test func ignoredColumnsAreNamed() throws {
        let table = try read("key,note,value,,unused\na,,1,,\nb,x,2,y,\n").notes
        #expect(table.ignoredColumns == ["'note'", "column 4"])
        let objects = try read(#"{"key":1,"ttl":5,"value":1}{"key":2,"ttl":5,"value":1}"#).notes
        #expect(objects.ignoredColumns == ["'ttl'"])
    }

    @Test func aNullSkipsItsRecord() throws {
        let (records, notes) = try read("{\"key\":1,\"value\":2}\n{\"key\":3,\"value\":null}\n")
        #expect(records == [record("1", "2")] && notes.nulls.line == 2)
    }

    @Test(arguments: [
        "key,value,note\na,1,\nNote,Value,Key\n,2,b\n", "key,value\na,1\n\u{FEFF}value,key\n2,b\n",
        "key,value,note\na,1,\nkey,value,note\nb,2,\n",
    ])
    func anAppendedFileHasItsOwnColumns(file: String) throws {
        let (records, notes) = try read(file)
        #expect(records == [record("a", "1"), record("b", "2")] && notes.skippedHeaders.line == 3)
    }

    @Test func twoExchangedTitlesAreAmbiguous() throws {
        let error = #expect(throws: FileProblem.self) {
            try read("key,value\na,1\nvalue,key\n2,b\n")
        }
        #expect(error?.line == 3)
        let records = [record("key", "value"), record("value", "key"), record("Total", "1")]
        let exported = try read(export(records, as: .csv))
        #expect(exported.records == records && exported.notes.sentences.isEmpty)
    }

    @Test func onlyAFinalTotalIsReported() throws {
        #expect(try read("key,value\na,1\nTOTAL,1\n,\n").notes.totalLine == 3)
        #expect(try read("key,value,end_of_export\na,1,yes\nTotal,1,\n").notes.totalLine == 3)
        #expect(try read("key,value\ntotal,1\nz,1\n").notes.totalLine == nil)
    }

    @Test(arguments: [
        "key,value,Expires\na,1,1700000000000\n", #"{"key":"a","value":1,"expires":1700000000000}"#,
    ])
    func expiryTimesAreReadUnlessIgnored(file: String) throws {
        #expect(try read(file).records.map(\.deadline) == [1_700_000_000_000])
        let ignored = try read(file) { $0.ignoresTTLs = true }
        #expect(ignored.records == [record("a", "1")] && ignored.notes.ignoredColumns.count == 1)
    }

    @Test func theDefaultColumnOfExpiryTimesCanHoldTheValues() throws {
        let records = try read("key,Expires\na,12/27\n") { $0.columns.value = "expires" }.records
        #expect(records == [record("a", "12/27")])
    }
}
