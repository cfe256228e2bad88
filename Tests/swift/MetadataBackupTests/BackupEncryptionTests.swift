// Encrypted metadata backups, key files, and the layout of a shared destination.

import Checksum
import DataBackup
import KVBase
import Testing

@testable import MetadataBackup

@Suite struct BackupEncryptionTests {
    private let old = ArchiveKeys.generate()
    private let new = ArchiveKeys.generate()
    private let log = BackupObjectTests.log

    private func code(reading bytes: Bytes, _ keys: ArchiveKeys) -> ErrorCode? {
        do throws(DatabaseError) {
            _ = try BackupObject(bytes, named: log.name, keys: keys)
            return nil
        } catch {
            return error.code
        }
    }

    @Test func olderKeysAndUnencryptedObjectsStayReadable() throws {
        let both = try ArchiveKeys(text: "\(old)\n\(new)")
        for keys in [ArchiveKeys.none, try ArchiveKeys(text: old), both] {
            #expect(try BackupObject(log.encoded(keys: keys), named: log.name, keys: both) == log)
        }
        #expect(try log.encoded().starts(with: "RKBBKP01".utf8))
        #expect(try log.encoded(keys: both) != log.encoded(keys: both), "each has its own salt")
    }

    @Test func aMissingKeyIsNotDamage() throws {
        let bytes = try log.encoded(keys: ArchiveKeys(text: "\(old)\n\(new)"))
        #expect(code(reading: bytes, .none) == .refused)
        #expect(code(reading: bytes, try ArchiveKeys(text: old)) == .refused)
    }

    @Test func damageIsNotAMissingKey() throws {
        let keys = try ArchiveKeys(text: new)
        let bytes = try log.encoded(keys: keys)
        for position in bytes.indices {
            var flipped = bytes
            flipped[position] ^= 1
            #expect(code(reading: flipped, keys) == .storageFailed)
            #expect(code(reading: Bytes(bytes[..<position]), keys) == .storageFailed)
        }
    }

    @Test func theHeaderIsAuthenticated() throws {
        let keys = try ArchiveKeys(text: new)
        var writer = ByteWriter(continuing: try log.encoded(keys: keys))
        // Another cluster, with a matching checksum.
        writer.patch(0xC2, at: 9)
        writer.patch(crc32c(Bytes(writer.bytes[..<53])), at: 53)
        #expect(code(reading: writer.take(), keys) == .storageFailed)
    }

    @Test func keyFilesFromWindowsAreRead() throws {
        let keys = try ArchiveKeys(text: "\u{FEFF}\(old)\r\n# rotated\r\n\(new)\r\n")
        #expect(keys.text == "\(old)\n\(new)")
    }

    @Test func bothBackupsKeepTheOptionsOfTheirDestination() {
        #expect(BackupLayout("/mnt/a?b/").metadata == "/mnt/a?b/metadata")
        #expect(BackupLayout("s3://b").data == "s3://b/data")
        #expect(BackupLayout("s3://b/p?ca=/x/").data == "s3://b/p/data?ca=/x/")
        #expect(throws: DatabaseError.self) { try BackupLayout(checking: "") }
    }
}
