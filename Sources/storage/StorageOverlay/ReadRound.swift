import KVBase
import StorageAPI
import Synchronization
import Threads

/// One batch of parallel look-ups, which any thread may use.
final class ReadRound: Sendable {
    /// The index of a wanted key, and its `HashedKey.hash`.
    typealias Key = (place: Int, hash: Int)

    /// The total size of found values, in bytes, at which a round begins no further lookups.
    static let bytesMax = 4 << 20

    /// The lookups, in the order in which their keys will be read.
    private let lookUps: [SharedLookUp]
    private let byHash: [Int: SharedLookUp]
    private let next = Atomic<Int>(0)
    private let byteCount: Atomic<Int>

    /// Creates one lookup per distinct key, but reuses the lookups that the `former` round has begun and whose results
    /// were not taken.
    init(_ keys: [Key], of wanted: WantedKeys, after former: ReadRound?) {
        var byHash = [Int: SharedLookUp](minimumCapacity: keys.count)
        var heldBytes = 0
        lookUps = keys.compactMap { index, hash in
            guard byHash[hash] == nil else { return nil }
            return wanted.withKey(at: index) { bytes in
                if let begun = former?.lookUp(of: HashedKey(bytes, hash: hash)),
                    let byteCount = begun.heldByteCount
                {
                    heldBytes += byteCount
                    byHash[hash] = begun
                    return nil
                }
                let lookUp = SharedLookUp(bytes)
                byHash[hash] = lookUp
                return lookUp
            }
        }
        self.byHash = byHash
        byteCount = Atomic(heldBytes)
    }

    /// The number of lookups that this round has created, not counting those reused from the previous round.
    var count: Int { lookUps.count }

    var hasMore: Bool {
        next.load(ordering: .relaxed) < count && byteCount.load(ordering: .relaxed) < Self.bytesMax
    }

    /// Ends the round, so that no further lookup begins.
    func end() { next.store(count, ordering: .relaxed) }

    func lookUp(of key: HashedKey) -> SharedLookUp? {
        byHash[key.hash].flatMap { compareBytes($0.key, key.bytes) == 0 ? $0 : nil }
    }

    /// Runs the next lookup in `reader`. Returns false if none is left to begin, or if the lookup fails. The owner
    /// thread then meets the error when it reads that key itself.
    func lookUpNext(in reader: any BaseReader) -> Bool {
        guard let lookUp = beginNext() else { return false }
        let began = Instant.monotonic
        let finding = lookUp.key.withUnsafeBytes { key in
            try? reader.get(key) { value in
                SharedLookUp.Finding(value: value.map { Bytes($0) }, time: .monotonic - began)
            }
        }
        byteCount.add(finding?.value?.count ?? 0, ordering: .relaxed)
        lookUp.end(with: finding)
        return finding != nil
    }

    private func beginNext() -> SharedLookUp? {
        while hasMore {
            let index = next.add(1, ordering: .relaxed).oldValue
            if index < count, lookUps[index].begin() { return lookUps[index] }
        }
        return nil
    }
}
