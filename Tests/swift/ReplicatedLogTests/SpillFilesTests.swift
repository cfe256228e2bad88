// Files of spilled entries: what is read is what was written, or an error.

import Glibc
import KVBase
import ReplicatedLog
import ReplicationCore
import TestKit
import Testing

struct SpillFilesTests {
    private let directory = TemporaryDirectory()
    private let owner = SpillFiles.Owner(group: GroupID(4), replica: ReplicaID(9))
    private var files: SpillFiles { SpillFiles(directory: directory.path) }

    private func made(_ range: ClosedRange<UInt64>, bytes: Int = 3) -> [LogEntry] {
        range.map {
            LogEntry(
                term: Term(2), index: LogIndex($0), kind: .command,
                payload: Bytes(repeating: UInt8($0), count: bytes))
        }
    }

    /// Begins with entry 11.
    private func segment(through last: UInt64) -> SpillSegment {
        SpillSegment(
            previous: LogPosition(index: LogIndex(10), term: Term(1)),
            last: LogPosition(index: LogIndex(last), term: Term(2)), byteCount: 0)
    }

    private func load(
        _ first: UInt64, through last: UInt64, count: Int = .max, bytes: Int = .max
    ) -> [LogEntry]? {
        let request = SpillRead(
            follower: ReplicaID(1), segment: segment(through: last), first: LogIndex(first),
            countMax: count, bytesMax: bytes)
        return try? files.read(request, of: owner)
    }

    @Test func readsStartAnywhereAndKeepTheirBounds() throws {
        let all = made(11...30, bytes: 50_000)
        try files.write(Array(all[..<7]), to: segment(through: 17), extending: nil, of: owner)
        try files.write(
            Array(all[7...]), to: segment(through: 30), extending: segment(through: 17), of: owner)
        #expect(files.list()[owner]?.map(\.last) == [segment(through: 30).last])
        for index in [0, 2, 3, 6, 7, 19] {
            #expect(
                load(UInt64(11 + index), through: 30, count: 2) == Array(all[index...].prefix(2)))
        }
        #expect(load(11, through: 30, bytes: 200_000)?.count == 4)
        #expect(load(11, through: 30, bytes: 1)?.count == 1)
    }

    @Test func everyChangedOrMissingByteIsNoticed() throws {
        try files.write(made(11...13), to: segment(through: 13), extending: nil, of: owner)
        let name = "4-9-10-1-13-2.entries"
        let whole = directory.read(name)
        for index in whole.indices {
            var changed = whole
            changed[index] ^= 0x40
            for content in [changed, Bytes(whole[..<index])] {
                directory.write(name, content)
                #expect(load(11, through: 13) == nil)
            }
        }
        // A crash in the next append.
        directory.write(name, whole + [1, 2, 3])
        #expect(load(11, through: 13) == made(11...13))
    }

    @Test func theFormatIsStable() throws {
        try files.write(made(11...11), to: segment(through: 11), extending: nil, of: owner)
        let expected: Bytes = [
            1, 0, 0, 0, 8, 0, 0, 0, 89, 132, 20, 159, 166, 177, 154, 218, 1, 3, 0, 0, 0, 11, 11, 11,
        ]
        #expect(directory.read("4-9-10-1-11-2.entries") == expected)
    }

    @Test func groupsAreKeptApart() throws {
        let other = SpillFiles.Owner(group: GroupID(5), replica: ReplicaID(9))
        try files.write(made(11...13), to: segment(through: 13), extending: nil, of: other)
        directory.write("4-9-10-1-13-2.entries", directory.read("5-9-10-1-13-2.entries"))
        #expect(load(11, through: 13) == nil)
        directory.write("4-9-x.entries", [])
        files.removeAll(of: owner)
        #expect(directory.files == ["4-9-x.entries", "5-9-10-1-13-2.entries"])
    }

    @Test func aFailedWriteLeavesNoFile() throws {
        try files.write(made(11...13), to: segment(through: 13), extending: nil, of: owner)
        var operations = FileOperations.system
        operations.synchronize = { _ in ENOSPC }
        let full = SpillFiles(directory: directory.path, operations: operations)
        for former in [segment(through: 13), nil] {
            #expect(throws: DatabaseError.self) {
                try full.write(
                    made(14...15), to: segment(through: 15), extending: former, of: owner)
            }
            #expect(directory.files.isEmpty)
        }
    }
}
