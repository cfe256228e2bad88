// The files of a controller of the metadata group: creation, snapshots, damage.

import Glibc
import KVBase
import MetadataCore
import MetadataStore
import ReplicatedLog
import ReplicationCore
import TestKit
import Testing

@Suite struct MetadataRaftFilesTests {
    private let identity = MetadataRaftIdentity(cluster: 0xC1, replica: ReplicaID(1), name: "c1")

    private func image(_ keys: Int, index: UInt64 = 1) -> MetadataImage {
        var state = RevisionedState()
        for key in 0..<keys { state.apply(.changes([.put("k\(key)", "v\(key)")]), now: .origin) }
        let founding = MetadataImage(founder: "c1", address: "h:1", state: state)
        return MetadataImage(
            position: LogPosition(index: LogIndex(index), term: Term(1)),
            membership: founding.membership, roster: founding.roster, state: state)
    }

    private func files(_ directory: TemporaryDirectory) throws -> MetadataRaftFiles {
        try MetadataRaftFiles(directory: directory.path + "/quorum")
    }

    private func remove(_ directory: TemporaryDirectory) {
        for name in ["quorum/log", "quorum"] {
            let path = directory.path + "/" + name
            guard let stream = opendir(path) else { continue }
            while let entry = readdir(stream) {
                let file = withUnsafePointer(to: &entry.pointee.d_name) {
                    $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
                }
                unlink(path + "/" + file)
            }
            closedir(stream)
            rmdir(path)
        }
    }

    @Test func whatWasFoundedComesBack() throws {
        let directory = TemporaryDirectory()
        defer { remove(directory) }
        do {
            let files = try files(directory)
            #expect(try files.identity() == nil)
            try files.create(identity, image: image(3))
            #expect(try files.identity() == identity)
            let opened = try files.open(identity, now: .origin)
            defer { opened.log.close() }
            #expect(opened.image.state.get(Bytes("k2".utf8)) != nil)
            #expect(opened.restored.applied == LogPosition(index: LogIndex(1), term: Term(1)))
            #expect(opened.restored.hardState.term == Term(1))
            #expect(opened.image.roster.members.map(\.name) == ["c1"])
            _ = try files.write(image(5, index: 9))
        }
        let again = try files(directory)
        let opened = try again.open(identity, now: .origin)
        defer { opened.log.close() }
        #expect(opened.image.position.index == LogIndex(9))
        #expect(opened.image.state.get(Bytes("k4".utf8)) != nil)
    }

    /// What the first release wrote, and reads.
    @Test func anIdentityAtLevelOneHasNoMark() throws {
        let directory = TemporaryDirectory()
        defer { remove(directory) }
        try files(directory).create(identity, image: image(1))
        let bytes = try #require(try DurableFile.read(directory.path + "/quorum/identity"))
        #expect(bytes.starts(with: Bytes("RKQRUM01".utf8)) && bytes.count == 8 + 8 + 4 + 6 + 4)
    }

    @Test func theLevelOfTheStateIsMarkedAndANewerOneRefusedUntouched() throws {
        let directory = TemporaryDirectory()
        defer { remove(directory) }
        let path = directory.path + "/quorum"
        var marked = identity
        marked.mark = FormatVersionMarker(formatVersion: 2, version: "0.2.0")
        do {
            let files = try files(directory)
            var image = image(1)
            image = MetadataImage(
                position: image.position, membership: image.membership, roster: image.roster,
                state: RevisionedState(
                    revision: Revision(4),
                    records: [
                        MetadataRecord(
                            key: FormatVersionMarker.key, value: marked.mark?.encode() ?? [],
                            createRevision: Revision(4), modRevision: Revision(4), lease: .none)
                    ], leases: [], leaseHighest: .none, now: .origin))
            try files.create(identity, image: image)
            #expect(try files.identity() == marked)
            // A level that was about to come into force did not.
            try files.write(identity)
            #expect(try files.identity() == identity)
            marked.mark = FormatVersionMarker(
                formatVersion: FormatVersion.highest.rawValue + 1, version: "0.9.0")
            try files.write(marked)
        }
        unlink(path + "/LOCK")
        let error = #expect(throws: DatabaseError.self) { try MetadataRaftFiles.identity(in: path) }
        #expect(error?.code == .invalidRequest)
        #expect(error?.message.contains("Install 0.9.0 or later") == true)
        #expect(access(path + "/LOCK", F_OK) != 0)
    }

    @Test func twoProcessesDoNotShareADirectory() throws {
        let directory = TemporaryDirectory()
        defer { remove(directory) }
        let first = try files(directory)
        #expect(throws: DatabaseError.self) { try files(directory) }
        withExtendedLifetime(first) {}
    }

    /// A crash before the identity was written leaves nothing that counts.
    @Test func anUnfinishedCreationIsRepeated() throws {
        let directory = TemporaryDirectory()
        defer { remove(directory) }
        let files = try files(directory)
        try files.create(identity, image: image(3))
        unlink(directory.path + "/quorum/identity")
        #expect(try files.identity() == nil)
        try files.create(identity, image: image(1))
        let opened = try files.open(identity, now: .origin)
        defer { opened.log.close() }
        #expect(opened.image.state.get(Bytes("k2".utf8)) == nil)
        #expect(opened.image.state.get(Bytes("k0".utf8)) != nil)
    }

    @Test func everyFlippedByteOfASnapshotIsFound() throws {
        let bytes = MetadataRaftFiles.encode(image(2))
        for index in bytes.indices {
            var damaged = bytes
            damaged[index] ^= 0x10
            #expect(throws: DatabaseError.self, "byte \(index)") {
                try MetadataRaftFiles.decode(damaged, now: .origin)
            }
        }
        for length in bytes.indices {
            #expect(throws: DatabaseError.self, "cut to \(length)") {
                try MetadataRaftFiles.decode(Bytes(bytes[..<length]), now: .origin)
            }
        }
    }

    @Test func aMissingPartRefusesTheStart() throws {
        let directory = TemporaryDirectory()
        defer { remove(directory) }
        let files = try files(directory)
        try files.create(identity, image: image(3))
        unlink(directory.path + "/quorum/log/0000000000000001.log")
        #expect(throws: DatabaseError.self) { try files.open(identity, now: .origin) }
    }
}
