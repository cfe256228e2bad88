import Checksum
import KVBase
import TestKit
import Testing

@testable import MetadataBackup

@Suite struct BackupObjectTests {
    static let records = (0..<200).map { number in
        MetadataRecord(
            key: Bytes("shard/\(1_000 + number)".utf8), value: Bytes("value \(number)".utf8),
            createRevision: Revision(UInt64(number) + 1),
            modRevision: Revision(UInt64(number) + 7), lease: .none)
    }
    static let snapshot = BackupObject(
        name: BackupName(snapshotAt: Revision(300), at: 1_700_000_000_000), cluster: 0xC1,
        contents: .snapshot(records))
    static let log = BackupObject(
        name: BackupName(logFrom: Revision(301), to: Revision(302), at: 1_700_000_000_900),
        cluster: 0xC1,
        contents: .log([
            BackupEvent(
                revision: Revision(301), at: 1_700_000_000_100,
                changes: [.put(key: [1], value: [2, 3], lease: .none), .delete(key: [0])]),
            BackupEvent(
                revision: Revision(302), at: 1_700_000_000_900, changes: [.delete(key: [2])]),
        ]))

    @Test(arguments: [BackupName.Kind.snapshot, .log])
    func comesBackAsItWas(_ kind: BackupName.Kind) throws {
        let object = kind == .snapshot ? Self.snapshot : Self.log
        #expect(try BackupObject(try object.encoded(), named: object.name) == object)
        #expect(BackupName(object.name.text) == object.name)
    }

    @Test(arguments: [BackupName.Kind.snapshot, .log])
    func everyFlippedBitIsFoundAndNamed(_ kind: BackupName.Kind) throws {
        let object = kind == .snapshot ? Self.snapshot : Self.log
        let bytes = try object.encoded()
        for position in bytes.indices {
            for bit in 0..<8 {
                var damaged = bytes
                damaged[position] ^= 1 << UInt8(bit)
                let error = #expect(throws: DatabaseError.self) {
                    try BackupObject(damaged, named: object.name)
                }
                #expect(error?.message.contains(object.name.text) == true)
            }
        }
    }

    @Test(arguments: [BackupName.Kind.snapshot, .log])
    func everyCutIsFound(_ kind: BackupName.Kind) throws {
        let object = kind == .snapshot ? Self.snapshot : Self.log
        let bytes = try object.encoded()
        for count in bytes.indices {
            #expect(throws: DatabaseError.self) {
                try BackupObject(Bytes(bytes[..<count]), named: object.name)
            }
        }
        #expect(throws: DatabaseError.self) {
            try BackupObject(bytes + [0], named: object.name)
        }
    }

    /// The bytes of an object as a later version might store it.
    static func later(_ bytes: Bytes) -> Bytes {
        var writer = ByteWriter(continuing: bytes)
        // The last digits of the magic.
        writer.patch(0x3330_504B, at: 4)
        writer.patch(crc32c(Bytes(writer.bytes[..<53])), at: 53)
        return writer.take()
    }

    @Test func oneOfALaterVersionIsNotDamaged() throws {
        let bytes = Self.later(try Self.log.encoded())
        #expect(bytes.starts(with: Bytes("RKBBKP03".utf8)))
        let error = #expect(throws: DatabaseError.self) {
            try BackupObject(bytes, named: Self.log.name)
        }
        #expect(error?.fault == .newer)
        #expect(Golden.mismatch(error?.message, "newer format") == nil)
    }

    @Test func logThatSkipsARevisionIsDamaged() throws {
        var log = Self.log
        guard case .log(var events) = log.contents else { return }
        events[1].revision = Revision(303)
        log = BackupObject(
            name: BackupName(logFrom: Revision(301), to: Revision(303), at: log.name.at),
            cluster: 0xC1, contents: .log(events))
        let bytes = try log.encoded()
        let error = #expect(throws: DatabaseError.self) {
            try BackupObject(bytes, named: log.name)
        }
        #expect(Golden.mismatch(error?.message, "revision gap") == nil)
    }

    @Test func snapshotTellsTheGapThatItCloses() throws {
        var snapshot = Self.snapshot
        snapshot.gapFrom = Revision(250)
        #expect(try BackupObject(try snapshot.encoded(), named: snapshot.name) == snapshot)
    }

    @Test func renamedObjectIsRefused() throws {
        let bytes = try Self.log.encoded()
        let name = BackupName(logFrom: Revision(301), to: Revision(305), at: 9)
        let error = #expect(throws: DatabaseError.self) { try BackupObject(bytes, named: name) }
        #expect(Golden.mismatch(error?.message, "renamed") == nil)
    }

    @Test(arguments: [
        "", "snapshot-.rkb", "snapshot-12-13.rkb", "log-0000000000000001-0000000000000002.rkb",
        "log-0000000000000002-0000000000000001-0000000000000003.rkb", "snapshot-x-y.rkb",
        "snapshot-0000000000000001-0000000000000002.rkb.partial",
        "snapshot-0000000000000001-0000000000000002-0000000000000003.rkb",
        // Numbers that no store comes to, and whose next one there is not.
        "snapshot-ffffffffffffffff-0000000000000002.rkb",
        "snapshot-0000000000000001-ffffffffffffffff.rkb",
        "log-0000000000000001-ffffffffffffffff-0000000000000003.rkb",
    ])
    func notTheNameOfAnObject(_ text: String) {
        #expect(BackupName(text) == nil)
    }
}
