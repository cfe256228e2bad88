// Checking table files at rest.
//
// A scan would read less: it passes over what range deletions cover and takes blocks from caches. So
// each file is read by itself and whole, with its index and filters, past the caches. Compaction may
// replace a file meanwhile, so an error counts only if the database still names the file.

import CRocksDB
import CRocksDBExtras
import Glibc
import KVBase
import StorageAPI

extension LSMStore {
    func scrub(_ rateLimiter: any ScrubRateLimiter) throws(DatabaseError) -> Bool {
        // Files that are made while this runs are left to the next time.
        for (name, checksum) in liveChecksums() {
            // The database is long done with many of them when their turn comes. Listing its files takes its global
            // lock, so that is done only for a missing one.
            guard access(path + "/" + name, F_OK) == 0 || liveFiles().contains(name) else {
                continue
            }
            guard try check(name, checksum, rateLimiter) else { return false }
        }
        return true
    }

    /// The names of all table files, in order.
    func liveFiles() -> [String] { liveChecksums().map(\.name) }

    /// The names of all table files, in order, with their checksums in the manifest. Files that release 0.5 or an
    /// earlier one wrote have none.
    func liveChecksums() -> [(name: String, checksum: UInt64?)] {
        guard let list = rocksdb_livefiles(database) else { return [] }
        defer { rocksdb_livefiles_destroy(list) }
        var files: [(name: String, checksum: UInt64?)] = []
        for index in 0..<rocksdb_livefiles_count(list) {
            guard let name = rocksdb_livefiles_name(list, index) else { continue }
            var checksum: UInt64 = 0
            let isRecorded = rangekeeper_recorded_checksum(UnsafeRawPointer(list), index, &checksum)
            files.append((String(cString: name), isRecorded ? checksum : nil))
        }
        return files.sorted { $0.name < $1.name }
    }

    /// Verifies the table file `name`. Returns false if `rateLimiter` ended the scrub, and otherwise true. Throws if
    /// the file fails the check and is still part of the database.
    private func check(
        _ name: String, _ checksum: UInt64?, _ rateLimiter: any ScrubRateLimiter
    ) throws(DatabaseError) -> Bool {
        let file = path + (name.hasPrefix("/") ? "" : "/") + name
        let holder = ScrubLimiterBox(rateLimiter)
        let messageBytes = 1_024
        var message = [CChar](repeating: 0, count: messageBytes)
        let result = withExtendedLifetime(holder) {
            var calls = rangekeeper_read_pace(
                context: Unmanaged.passUnretained(holder).toOpaque(),
                will_read: { context, bytes in
                    ScrubLimiterBox.of(context).rateLimiter.willRead(bytes) ? 1 : 0
                },
                did_read: { context, bytes in ScrubLimiterBox.of(context).rateLimiter.didRead(bytes)
                })
            return withUnsafePointer(to: checksum ?? 0) { recorded in
                let expected = checksum == nil ? nil : recorded
                return Int(rangekeeper_check_table(file, expected, &calls, &message, messageBytes))
            }
        }
        if result == RANGEKEEPER_TABLE_WHOLE { return true }
        if result == RANGEKEEPER_TABLE_STOPPED { return false }
        // A file that is no longer part of the database may be gone, which is harmless.
        guard liveFiles().contains(name) else { return true }
        let text = String(
            decoding: message.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        throw DatabaseError(Self.fault(in: text), "scrub \(file): \(text)")
    }
}

/// Passes the rate limiter through a C callback.
private final class ScrubLimiterBox {
    let rateLimiter: any ScrubRateLimiter
    init(_ rateLimiter: any ScrubRateLimiter) { self.rateLimiter = rateLimiter }

    static func of(_ context: UnsafeMutableRawPointer?) -> ScrubLimiterBox {
        guard let context else {
            preconditionFailure("internal error: the scrub callback has no context")
        }
        return Unmanaged<ScrubLimiterBox>.fromOpaque(context).takeUnretainedValue()
    }
}
