// Metadata as one process kept it, byte for byte, is read and becomes the first replica of a group.

import Glibc
import KVBase
import MetadataCore
import ReplicatedLog
import ReplicationCore
import TestKit
import Testing

@testable import MetadataStore

@Suite struct FormerTests {
    /// A lease of 3 s; `a` = 1 under it and `b` = 2; `a` = 3 without it, and `b` is deleted.
    private static let records = [
        "110000000100000000000000e48805128edf11dd5a020100000000000000005ed0b200000000a5",
        "2b000000020000000000000031b675d7888cde5b5a010200000001010000006101000000310100000000"
            + "00000001010000006201000000320000000000000000a5",
        "1e0000000300000000000000de9a4372d35a5a5c5a010200000001010000006101000000330000000000"
            + "000000020100000062a5",
    ].map(bytes)
    /// Of the first two.
    private static let snapshot = bytes(
        "524b534e4150303102000000000000000100000000000000010000000000000001000000010000000000"
            + "0000005ed0b2000000000200000000000000010000006119000000010000000000000001000000000000"
            + "000100000000000000310100000062190000000100000000000000010000000000000000000000000000"
            + "00320c9ba1e0")
    private static let log = records.flatMap(\.self)
    private static let names = (log: "log-0000000000000000", snapshot: "snapshot-0000000000000002")

    private static func bytes(_ text: String) -> Bytes {
        let digits = text.compactMap { $0.hexDigitValue.map(UInt8.init) }
        return stride(from: 0, to: digits.count, by: 2).map { digits[$0] << 4 | digits[$0 + 1] }
    }

    private func directory(_ files: [String: Bytes]) -> TemporaryDirectory {
        let directory = TemporaryDirectory()
        for (name, content) in files { directory.write(name, content) }
        return directory
    }

    private func read(_ directory: TemporaryDirectory) throws(DatabaseError) -> RevisionedState {
        try FormerStore(directory.path, now: .origin).state
    }

    private func expectAll(_ state: RevisionedState, _ comment: Comment) {
        #expect(state.revision == Revision(2), comment)
        #expect(state.hasLease(LeaseID(1)), comment)
        #expect(
            state.range(prefix: []) == [
                MetadataRecord(
                    key: Bytes("a".utf8), value: Bytes("3".utf8), createRevision: Revision(1),
                    modRevision: Revision(2), lease: .none)
            ], comment)
    }

    @Test func logsAndSnapshotsAddUp() throws {
        expectAll(try read(directory([Self.names.log: Self.log])), "a log alone")
        let later = "log-0000000000000002"
        expectAll(
            try read(
                directory([Self.names.snapshot: Self.snapshot, later: Self.records[2]])),
            "a snapshot and the log above it")
        expectAll(
            try read(directory([Self.names.snapshot: Self.snapshot, Self.names.log: Self.log])),
            "a snapshot whose log was not begun yet")
    }

    @Test func whatWasNotFinishedIsLeftOut() throws {
        let start = Self.log.count - Self.records[2].count
        for length in start..<Self.log.count {
            for zeros in [0, 4_096] {
                let torn = Bytes(Self.log[..<length]) + Bytes(repeating: 0, count: zeros)
                let directory = directory([Self.names.log: torn])
                let state = try read(directory)
                #expect(state.revision == Revision(1), "\(length) bytes and \(zeros) zeros")
                #expect(directory.read(Self.names.log) == torn)
            }
        }
    }

    @Test func everyFlippedBitIsDamageAndNamed() {
        for (name, whole) in [(Self.names.log, Self.log), (Self.names.snapshot, Self.snapshot)] {
            let directory = TemporaryDirectory()
            for index in whole.indices {
                for bit in 0..<8 {
                    var rotten = whole
                    rotten[index] ^= 1 << UInt8(bit)
                    directory.write(name, rotten)
                    let error = #expect(throws: DatabaseError.self, "bit \(bit) of byte \(index)") {
                        try read(directory)
                    }
                    #expect(error?.fault == .damaged && error?.message.contains(name) == true)
                }
            }
        }
    }

    @Test func aMissingSnapshotIsNoticed() {
        let directory = directory(["log-0000000000000002": Self.records[2]])
        let error = #expect(throws: DatabaseError.self) { try read(directory) }
        #expect(error?.fault == .damaged)
    }

    /// Whenever the conversion is cut off.
    @Test func becomesTheFirstReplicaOfAGroup() throws {
        let directory = TemporaryDirectory()
        let older = directory.path + "/metadata"
        mkdir(older, 0o750)
        directory.write("metadata/\(Self.names.log)", Self.log)
        func files() throws -> MetadataRaftFiles {
            try MetadataRaftFiles(directory: directory.path + "/quorum")
        }
        // Cut off before the identity: the older form still counts.
        do {
            let interrupted = try files()
            try interrupted.create(
                MetadataRaftIdentity(cluster: 1, replica: ReplicaID(1), name: "c1"),
                image: MetadataImage(founder: "c1", address: "h:1", state: RevisionedState()))
            unlink(directory.path + "/quorum/identity")
        }
        func check() throws {
            let found = try #require(
                try files().convert(
                    older: older, name: "c1", address: "h:1", now: .origin, cluster: { _ in 0xAB }))
            #expect(found == MetadataRaftIdentity(cluster: 0xAB, replica: ReplicaID(1), name: "c1"))
            let opened = try files().open(found, now: .origin)
            defer { opened.log.close() }
            expectAll(opened.image.state, "converted")
            #expect(access(older, F_OK) != 0)
        }
        try check()
        // Cut off between identity and renaming.
        rename(older + ".converted", older)
        try check()
        // Nothing to convert any more.
        try check()
    }
}
