// Looking for records that are to go: a piece of an engine at a time, off the loop.

import KVBase
import NodeCore
import StorageAPI
import Synchronization

/// One piece of a sweep: found off the loop, dealt with on it.
final class SweepSlice: Sendable {
    private static let scannedBytes = 4 << 20
    private static let foundMax = 1_000

    struct Found: Sendable {
        /// The storage key.
        var key: Bytes
        /// Of the whole record.
        var byteCount: Int
    }

    struct Result: Sendable {
        var found: [Found] = []
        /// Where the next piece begins; nil at the end of the range.
        var next: Bytes?
        var bytesRead = 0
        var failure: DatabaseError?
    }

    private let range: KeyRange
    private let view: any EngineSnapshot
    private let isWanted: @Sendable (StoredRecord) -> Bool
    private let result = Mutex(Result())

    init(
        _ range: KeyRange, _ view: any EngineSnapshot,
        isWanted: @escaping @Sendable (StoredRecord) -> Bool
    ) {
        self.range = range
        self.view = view
        self.isWanted = isWanted
    }

    func find() {
        var found = Result()
        var bytes = 0
        do throws(DatabaseError) {
            try view.scan(range) { key, value in
                guard bytes < Self.scannedBytes, found.found.count < Self.foundMax else {
                    found.next = Bytes(key)
                    return false
                }
                let byteCount = key.count + value.count
                bytes += byteCount
                if let record = StoredRecord(value), isWanted(record) {
                    found.found.append(Found(key: Bytes(key), byteCount: byteCount))
                }
                return true
            }
        } catch {
            found.failure = error
        }
        view.release()
        found.bytesRead = bytes
        result.withLock { $0 = found }
    }

    func take() -> Result { result.withLock { $0 } }
}

/// When the next piece of a sweep may be looked at.
struct SweepPace {
    /// Sweeping takes at most one part in so many of the surveyor's time.
    private static let share: UInt64 = 4
    private static let restMin = Nanoseconds.milliseconds(10)
    /// When requests take too long.
    private static let restMax = Nanoseconds.seconds(1)

    private var notBefore = Instant.origin
    /// The last look has found something to sweep.
    private(set) var isAtWork = false

    func isDue(at now: Instant) -> Bool { now >= notBefore }
    mutating func begin() { (notBefore, isAtWork) = (.distantFuture, true) }
    /// To look through all replicas is work too.
    mutating func findNothing(at now: Instant) {
        (notBefore, isAtWork) = (now + Self.restMax, false)
    }

    mutating func end(
        since began: Instant, at now: Instant, isStrained: Bool, restMin: Nanoseconds = .zero
    ) {
        let rest = max(Self.restMin, restMin, (now - began) * (Self.share - 1))
        notBefore = now + (isStrained ? Self.restMax : rest)
    }
}
