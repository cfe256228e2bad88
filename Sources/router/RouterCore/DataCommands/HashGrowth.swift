import KVBase
import WireProtocol

/// Decides when a large inline hash becomes a table. It is used where a hash cannot be stored in pages instead: with
/// the setting `hashes.convert`, while `_keys` is split, and below format version 6.
struct HashGrowth {
    private enum Stage: Equatable {
        /// The hash is large but not yet converted, since it may still get a TTL, as cached objects do.
        case large(since: Instant)
        /// A controller has been asked to convert the hash.
        case asked
        /// The conversion failed. It is not retried before this time, and writes do not wait for it.
        case refused(until: Instant)
    }

    private struct Hash {
        var stage: Stage
        /// The bytes written to the hash since it became large.
        var byteCount = 0
    }

    /// The most bytes of inline hash writes that one client may have in flight. Those of several clients, plus what
    /// `admits` allows, must fit into a record.
    static let burstBytesMax = 128 << 10
    /// A large hash is converted after this time, or after `conversionBytes` more have been written to it.
    private static let conversionDelay = Nanoseconds.seconds(1)
    private static let conversionBytes = 64 << 10
    /// Once this many bytes have been written to a hash since it became large, further writes wait for its conversion
    /// to a table.
    private static let byteCountMax = 256 << 10
    /// How long to wait before retrying a failed conversion, and how long a hash is remembered as large.
    private static let memory = Nanoseconds.seconds(10)
    private static let hashesMax = 1_000

    private var hashes: [Bytes: Hash] = [:]
    /// When expired entries were last removed.
    private var sweptAt = Instant.origin
    private var lastError: DatabaseError?

    /// Records that an update has left the hash large and without a TTL. `isNew` means that the update created the
    /// hash. Returns true if the caller must ask a controller to convert it.
    mutating func recordLarge(_ name: Bytes, isNew: Bool, now: Instant) -> Bool {
        switch hashes[name]?.stage {
        case .asked: return false
        case .refused(let end) where now < end: return false
        case .large(let start) where !isNew:
            guard
                now - start >= Self.conversionDelay
                    || hashes[name]!.byteCount >= Self.conversionBytes
            else { return false }
            hashes[name]!.stage = .asked
            return true
        case .large, .refused, nil:
            if hashes[name] != nil || hasSpace(now: now) {
                hashes[name] = Hash(stage: .large(since: now))
            }
            return false
        }
    }

    /// Whether another hash can be tracked, after removing expired entries. Live ones are not evicted, since among many
    /// hashes none would then stay long enough to be converted.
    private mutating func hasSpace(now: Instant) -> Bool {
        if hashes.count >= Self.hashesMax, now - sweptAt >= Self.conversionDelay {
            sweptAt = now
            hashes = hashes.filter { _, hash in
                switch hash.stage {
                case .large(let start): now - start <= Self.memory
                case .asked: true
                case .refused(let end): now < end
                }
            }
        }
        return hashes.count < Self.hashesMax
    }

    /// Records the result of converting the hash `name`; a failure postpones the next attempt. Returns true if `error`
    /// is set and differs from the previous conversion's result, so that it is worth logging.
    mutating func end(_ name: Bytes, _ error: DatabaseError?, now: Instant) -> Bool {
        hashes[name] = error.map { _ in Hash(stage: .refused(until: now + Self.memory)) }
        defer { lastError = error }
        return error != nil && error != lastError
    }

    /// Counts a write of `byteCount` bytes to the hash. Returns false if it must wait for the conversion to a table.
    mutating func admits(_ byteCount: Int, to name: UnsafeRawBufferPointer, now: Instant) -> Bool {
        guard !hashes.isEmpty, let hash = hashes[Bytes(name)] else { return true }
        switch hash.stage {
        case .refused: return true
        case .large(let start) where now - start > Self.memory:
            // It may have been deleted since.
            hashes[Bytes(name)] = nil
            return true
        case .large, .asked:
            hashes[Bytes(name)]!.byteCount += byteCount
            return hash.byteCount + byteCount <= Self.byteCountMax
        }
    }
}

extension Router {
    /// Records that an update has left an inline hash large. The hash is converted in the background if it stays large.
    func recordLargeHash(_ name: Bytes, isNew: Bool, of connection: Connection) {
        // The response may predate the hash's conversion.
        let canGrow = name.withUnsafeBytes {
            Limits.isValidTableName($0) && core.map.clientTable(named: $0) == nil
        }
        if canGrow, growth.recordLarge(name, isNew: isNew, now: now) {
            grow(name, for: connection.origin) {}
        }
    }

    /// Converts an inline hash to a table. `then` runs whether or not that succeeds.
    func grow(_ name: Bytes, for origin: RequestOrigin, _ then: @escaping () -> Void) {
        ensureTable(name, isHash: true, for: origin) { [unowned self] error in
            // A hash that was deleted meanwhile may be converted if it is created again.
            let error = error?.code == .tableNotFound ? nil : error
            if growth.end(name, error, now: now), let error {
                host.log(.hashNotConverted(error))
            }
            then()
        }
    }
}
