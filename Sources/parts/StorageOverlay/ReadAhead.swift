// Keys that are looked up in a store together, on several threads, just before they are read.

import Glibc
import KVBase
import StorageAPI
import Synchronization
import Threads

/// Invariant: what it has of a key is what the engine has. It is given only keys that no recent write has, nothing is
/// applied during a round, and it hears of every batch. The engine's owner alone uses it.
final class ReadAhead {
    struct Finding {
        var key: Bytes
        /// Nil: there is no record.
        var value: Bytes?
    }

    /// Of values, beyond which no further look-up begins.
    static let bytesMax = 4 << 20

    @exclusivity(unchecked) var pace = ReadAheadPace(
        processors: sysconf(Int32(_SC_NPROCESSORS_ONLN)))
    private let helpers: Helpers
    /// Of the last round, by the hash of the key.
    @exclusivity(unchecked) private var findings: [UInt64: Finding] = [:]

    init(_ helpers: Helpers) { self.helpers = helpers }

    /// Forgets the last round, and makes another one if that pays. Returns how many keys it has looked up.
    func lookUp(_ wanted: WantedKeys, in base: any BaseStore) -> Int {
        if !findings.isEmpty { findings = [:] }
        pace.didGather()
        let threads = min(pace.threads(for: wanted.keys.count), helpers.countMax + 1)
        guard threads > 1 else { return 0 }
        let round = Round(wanted)
        helpers.share(with: threads - 1) {
            // Others do the work of one that cannot begin.
            try? base.withOtherReader(round.work)
        } own: {
            round.work(base)
        }
        let done = round.done.withLock { $0 }
        guard let longest = done.map(\.time).max() else { return 0 }
        findings.reserveCapacity(done.count)
        for (finding, time) in done {
            findings[finding.key.withUnsafeBytes { stableHash($0) }] = finding
            pace.didLookUp(taking: time)
        }
        pace.didShare(among: threads, longestLookUp: longest)
        return done.count
    }

    /// Hands out what was found of the key, once.
    func take(_ key: UnsafeRawBufferPointer) -> Finding? {
        guard !findings.isEmpty, let finding = findings.removeValue(forKey: stableHash(key)),
            finding.key.withUnsafeBytes({ compareBytes($0, key) == 0 })
        else { return nil }
        return finding
    }

    /// The engine has taken a batch.
    func follow(_ batch: EngineBatch) {
        guard !findings.isEmpty else { return }
        // No next round would forget them.
        guard pace.isWanted else { return findings.removeAll() }
        batch.forEachOperation { operation in
            switch operation {
            case .put(let key, _), .delete(let key): findings[stableHash(key)] = nil
            case .deleteRange: findings = [:]
            }
        }
    }
}

/// What the threads share: each takes the next key until none is left.
private final class Round: Sendable {
    typealias Done = [(finding: ReadAhead.Finding, time: Nanoseconds)]

    let done = Mutex(Done())
    private let wanted: WantedKeys
    private let end = Instant.monotonic + ReadAheadPace.roundMax
    private let next = Atomic<Int>(0)
    private let byteCount = Atomic<Int>(0)

    init(_ wanted: WantedKeys) { self.wanted = wanted }

    func work(_ reader: any BaseReader) {
        var own = Done()
        defer { done.withLock { $0 += own } }
        while byteCount.load(ordering: .relaxed) < ReadAhead.bytesMax {
            let (place, began) = (next.add(1, ordering: .relaxed).oldValue, Instant.monotonic)
            guard place < (began <= end ? wanted.keys.count : wanted.urgentCount) else { return }
            let key = wanted.keys[place]
            let finding = try? key.withUnsafeBytes { bytes in
                try reader.get(bytes) { ReadAhead.Finding(key: key, value: $0.map { Bytes($0) }) }
            }
            // Whoever reads the key meets the error, and knows what to do about it.
            guard let finding else { return }
            byteCount.add(finding.value?.count ?? 0, ordering: .relaxed)
            own.append((finding, .monotonic - began))
        }
    }
}
