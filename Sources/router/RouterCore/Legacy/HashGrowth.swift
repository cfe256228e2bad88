// Inline hashes that have outgrown their records, and become tables if they stay so.

import KVBase

struct HashGrowth {
    private enum Stage: Equatable {
        /// It may yet get a deadline, as objects in a cache do, and then no table is made of it.
        case large(since: Instant)
        /// A controller makes the table.
        case asked
        /// No table is made of it until then, and nobody waits.
        case refused(until: Instant)
    }

    private struct Hash {
        var stage: Stage
        /// Written to it since it was large.
        var byteCount = 0
    }

    /// A hash is large for so long, or gets so many bytes more, before a controller is asked.
    private static let patience = Nanoseconds.seconds(1)
    private static let patientBytes = 64 << 10
    /// Whoever wants to write more to it waits for the table.
    private static let byteCountMax = 256 << 10
    /// How long a hash stays one of which no table could be made; and how long one counts as large.
    private static let memory = Nanoseconds.seconds(10)
    private static let hashesMax = 1_000

    private var hashes: [Bytes: Hash] = [:]
    /// When those were looked for last whose time is over.
    private var sweptAt = Instant.origin
    private var lastError: DatabaseError?

    /// An update has left the hash large, and without a deadline. `isNew`: there was none of the name before. True: a
    /// controller is to be asked for a table.
    mutating func note(_ name: Bytes, isNew: Bool, now: Instant) -> Bool {
        switch hashes[name]?.stage {
        case .asked: return false
        case .refused(let end) where now < end: return false
        case .large(let start) where !isNew:
            guard now - start >= Self.patience || hashes[name]!.byteCount >= Self.patientBytes
            else { return false }
            hashes[name]!.stage = .asked
            return true
        case .large, .refused, nil:
            if hashes[name] != nil || hasRoom(now: now) {
                hashes[name] = Hash(stage: .large(since: now))
            }
            return false
        }
    }

    /// Each hash stays for its time: if later ones took its place, none of many would stay long enough.
    private mutating func hasRoom(now: Instant) -> Bool {
        if hashes.count >= Self.hashesMax, now - sweptAt >= Self.patience {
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

    /// A controller has answered; `error`: why there is no table. True when that is news.
    mutating func end(_ name: Bytes, _ error: DatabaseError?, now: Instant) -> Bool {
        hashes[name] = error.map { _ in Hash(stage: .refused(until: now + Self.memory)) }
        defer { lastError = error }
        return error != nil && error != lastError
    }

    /// Whether so many bytes more can be written to the hash before it is a table.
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
    /// An update has left an inline hash large, or made it so: it becomes a table if it stays
    /// large. Nobody waits for that.
    func recordLargeHash(_ name: Bytes, isNew: Bool) {
        // One that is a table by now had answered before.
        let canGrow = name.withUnsafeBytes {
            Limits.isValidTableName($0) && core.map.clientTable(named: $0) == nil
        }
        if canGrow, growth.note(name, isNew: isNew, now: now) { grow(name) {} }
    }

    /// Has a table made of an inline hash. `then`: there is one, or it stays as it is.
    func grow(_ name: Bytes, _ then: @escaping () -> Void) {
        ensureTable(name, isHash: true) { [unowned self] error in
            // One that was deleted meanwhile is like others when it comes again.
            let error = error?.code == .tableNotFound ? nil : error
            if growth.end(name, error, now: now), let error {
                host.log(.hashNotConverted(error))
            }
            then()
        }
    }
}
