// Compares keys of a Redis server with their copies in the cluster.

import KVBase
import RecordFiles

/// A large key of the source is read in pages, so a copy that was made while it changed can lack elements. Such a copy
/// differs from later reads, and must be reported whatever has become of the key since.
final class KeyVerifier {
    private static let batchKeys = 256
    /// Milliseconds by which an expiry time may differ if it was computed from a TTL.
    private static let ttlTolerance: UInt64 = 1_000
    /// When mismatched keys are read again from both servers, those that expire within this many milliseconds are
    /// ignored, since they may expire between the two reads.
    static let expiryMargin: UInt64 = 2_000

    /// The number of keys whose copy is equal.
    private(set) var verified = 0
    private(set) var mismatches = KeyFindings()

    private let source: RedisSource
    private let target: KeyspaceConnection
    private let originals: LiveKeys
    private let copies: LiveKeys
    private var builder = KeyDigest.Builder()
    /// The latest `KeyEntry.lifetime` among the parts that `builder` holds.
    private var lifetime: UInt64 = 0
    private var batch: [(key: Bytes, digest: KeyDigest, lifetime: UInt64)] = []

    /// Creates a verifier that compares `source` with `target`. `originals` must be a reader of `source`.
    init(_ originals: LiveKeys, of source: RedisSource, _ target: KeyspaceConnection) {
        self.originals = originals
        self.source = source
        self.target = target
        copies = LiveKeys(target)
    }

    /// Adds the next entry of the source, and compares a batch once it is full.
    func add(_ entry: KeyEntry) throws(Failure) {
        lifetime = max(lifetime, entry.lifetime)
        guard let digest = builder.add(entry) else { return }
        batch.append((entry.key, digest, exchange(&lifetime, with: 0)))
        if batch.count >= Self.batchKeys { try flush() }
    }

    func flush() throws(Failure) {
        let expected = exchange(&batch, with: [])
        let found = try digests(of: expected.map(\.key), in: copies, at: 0)
        let suspects = expected.filter { difference($0.digest, found[$0.key]) != nil }
        verified += expected.count - suspects.count
        guard !suspects.isEmpty else { return }
        // A key or field may have expired since it was read, or only by one of the two clocks.
        let time = max(try source.time(), try target.time()) + Self.expiryMargin
        let (copied, current) = (
            try digests(of: suspects.map(\.key), in: copies, at: time),
            try digests(of: suspects.map(\.key), in: originals, at: time)
        )
        let end = try source.time() + Self.expiryMargin
        for (key, digest, lifetime) in suspects {
            let remaining: KeyDigest.Difference?
            if let original = current[key] {
                remaining = difference(original, copied[key])
            } else if lifetime > max(time, end) {
                // The key was deleted before its time, as a queue is by its consumers, so its mismatch stands.
                remaining = difference(digest, found[key])
            } else {
                continue
            }
            if let difference = remaining {
                mismatches.add(key, difference.rawValue, Self.text(difference))
            } else {
                verified += 1
            }
        }
    }

    private func difference(_ original: KeyDigest, _ copy: KeyDigest?) -> KeyDigest.Difference? {
        original.difference(from: copy, tolerance: originals.hasExpiryTimes ? 0 : Self.ttlTolerance)
    }

    /// Returns the digests of `keys`, without the keys and fields that have expired by `time`.
    private func digests(of keys: [Bytes], in server: LiveKeys, at time: UInt64) throws(Failure)
        -> [Bytes: KeyDigest]
    {
        var (builder, digests) = (KeyDigest.Builder(), [Bytes: KeyDigest]())
        try server.read(keys) { item in
            guard case .entry(let entry) = item, time <= entry.expires ?? .max,
                let digest = builder.add(entry.withoutFields(expiredAt: time)),
                digest.count > 0 || digest.type != .hash
            else { return }
            digests[entry.key] = digest
        }
        return digests
    }

    private static func text(_ difference: KeyDigest.Difference) -> String {
        switch difference {
        case .missing: "missing in the cluster"
        case .type: "another type"
        case .value: "another value"
        case .ttl: "another TTL"
        }
    }
}
