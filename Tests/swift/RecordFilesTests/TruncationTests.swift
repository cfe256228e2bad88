import KVBase
import Testing

@testable import RecordFiles

@Suite struct TruncationTests {
    private static let records = [
        record("a", "1"), FileRecord(key: [0x62], value: [0x0A], deadline: 1_700_000_000_000),
        record("c", "333"),
    ]

    private func readKeys(_ file: Bytes) throws(FileProblem) -> Int {
        var (reader, count) = (KeyFileReader(), 0)
        reader.append(file)
        reader.finish()
        while try reader.next() != nil { count += 1 }
        return count
    }

    private func keyFile() -> Bytes {
        var (writer, file) = (KeyFileWriter(), Bytes())
        writer.begin(&file)
        for record in Self.records {
            writer.append(KeyEntry(key: record.key, .string(record.value)), to: &file)
        }
        writer.finish(&file)
        return file
    }

    @Test(arguments: RecordFormat.allCases) func noCutImportsSomeRecords(format: RecordFormat)
        throws
    {
        let whole = export(Self.records, as: format)
        let headerEnd = try #require(whole.firstIndex(of: 0x0A))
        for end in 1...whole.count {
            guard let found = try? read(Bytes(whole[..<end])).records else { continue }
            #expect(found == Self.records, "cut at \(end)")
        }
        #expect(try read(whole + whole).records == Self.records + Self.records)
        #expect(throws: FileProblem.self) { try read(whole[...headerEnd] + whole) }
        #expect(try read(export([], as: format)).records.isEmpty)
    }

    @Test func aKeyFileCutAnywhereIsRefused() throws {
        let whole = keyFile()
        for end in 1..<whole.count - 1 {
            #expect(throws: FileProblem.self) { try readKeys(Bytes(whole[..<end])) }
        }
        #expect(try readKeys(whole + whole) == 6)
    }

    @Test func anyMissingLineIsNoticed() throws {
        let lines = keyFile().split(separator: 0x0A).map { Bytes($0) + [0x0A] }
        for missing in lines.indices {
            let file = lines.indices.filter { $0 != missing }.flatMap { lines[$0] }
            #expect(throws: FileProblem.self) { try readKeys(file) }
        }
        #expect(try readKeys(lines.dropFirst().dropLast().flatMap { $0 }) == 3)
    }

    @Test func aSpreadsheetMaySortAddAndDeleteRows() throws {
        let file = "key;value;expires;end_of_export\r\nc;333;;yes\r\nnew;2;;\r\n"
        #expect(try read(file).records == [record("c", "333"), record("new", "2")])
    }
}
