// Records that are looked up before their transaction is applied.

import KVBase
import NodeCore
import Testing

@Suite struct FetchedRecordsTests {
    private func finding(
        of key: Bytes, hashedAs other: Bytes? = nil, in fetched: FetchedRecords
    ) -> FetchedRecords.Finding? {
        let hash = (other ?? key).withUnsafeBytes { stableHash($0) }
        return key.withUnsafeBytes { fetched.finding(of: $0, hash: hash) }
    }

    private let record = Bytes(repeating: 0, count: StorageLayout.recordHeaderByteCount) + [7]

    @Test func aKeyWithoutRecordDiffersFromOneThatWasNotLookedUp() throws {
        var fetched = FetchedRecords(
            records: [[1], [2], [1]], versions: [[2], [3]], bytesMax: 100)
        #expect(fetched.wanted == [[1], [2], [3]])
        fetched.findNext { _ in record }
        fetched.findNext { _ in nil }
        #expect(finding(of: [1], in: fetched)?.record == record)
        let absent = try #require(finding(of: [2], in: fetched))
        #expect(absent.version == nil)
        #expect(finding(of: [3], in: fetched) == nil)
        #expect(finding(of: [3], hashedAs: [1], in: fetched) == nil)
    }

    @Test func beyondItsBytesOnlyVersionsAreKept() throws {
        var fetched = FetchedRecords(
            records: [[1], [2], [3], [4]], versions: [[1], [4], [5]], bytesMax: record.count)
        fetched.findNext { _ in record }
        #expect(fetched.wanted.count == 4)
        fetched.findNext { _ in record }
        #expect(fetched.wanted == [[4], [5]] && finding(of: [2], in: fetched)?.record == record)
        fetched.findNext { $0 == [4] ? record : nil }
        let last = try #require(finding(of: [4], in: fetched))
        #expect(last.version != nil && last.record == nil && fetched.wanted == [[5]])
    }

    @Test func aDamagedRecordDoesNotCountAsAbsent() {
        var fetched = FetchedRecords(records: [[1], [2]], versions: [], bytesMax: 100)
        fetched.findNext { _ in [7] }
        #expect(fetched.wanted.isEmpty && finding(of: [1], in: fetched) == nil)
    }
}
