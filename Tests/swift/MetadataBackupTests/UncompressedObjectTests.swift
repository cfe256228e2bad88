import KVBase
import MetadataBackup
import Testing

@Suite struct UncompressedObjectTests {
    @Test(arguments: [1, 300_000]) func itIsReadLikeAnyOther(valueBytes: Int) throws {
        let record = MetadataRecord(
            key: [1], value: Bytes(repeating: 7, count: valueBytes), createRevision: Revision(1),
            modRevision: Revision(2), lease: .none)
        let object = BackupObject(
            name: BackupName(snapshotAt: Revision(2), at: 3), cluster: 4,
            contents: .snapshot([record]))
        let bytes = try object.encoded(compresses: false)
        let isEqual = try BackupObject(bytes, named: object.name) == object
        #expect(isEqual && bytes.count > valueBytes)
    }
}
