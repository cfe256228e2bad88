import KVBase
import NodeCore
import ValueCore

/// The storage keys that blocked commands wait for. It collects the ordinary writes to them, such as those of DEL, COPY
/// and expiry, whose results are known only when they are applied.
struct AwaitedKeys {
    /// The number of blocked commands that wait for each key, by the key's hash.
    private var counts: [UInt64: Int] = [:]
    private var writes: [(key: HashedBytes, kind: ValueKind?)] = []

    /// Whether a command may wait for the key with this hash.
    @inline(__always) func contains(_ hash: UInt64) -> Bool {
        !counts.isEmpty && counts[hash] != nil
    }

    mutating func insert(_ hashes: [UInt64]) {
        for hash in hashes { counts[hash, default: 0] += 1 }
    }

    /// Undoes one `insert` of the same hashes.
    mutating func remove(_ hashes: [UInt64]) {
        for hash in hashes { counts[hash] = counts[hash]! > 1 ? counts[hash]! - 1 : nil }
    }

    /// Records an applied write to `key` and the kind of value that it leaves, for `takeWrites`. Ignores a write
    /// without effect. `flags` is the flags byte of the record that a plain put stores.
    mutating func didWrite(_ key: UnsafeRawBufferPointer, _ decision: WriteDecision, flags: UInt8) {
        let kind: ValueKind?
        switch decision.effect {
        case .put: kind = ValueKind(rawValue: (flags & StoredValue.kindBits) >> 2)
        case .putNew(let value): kind = value.kind
        case .putTombstone, .remove: kind = nil
        case .none: return
        }
        writes.append((HashedBytes(Bytes(key)), kind))
    }

    mutating func takeWrites() -> [(key: HashedBytes, kind: ValueKind?)] {
        exchange(&writes, with: [])
    }
}
