// Measured rates of copies and verifications, and how long each phase of an operation takes at those rates.

import KVBase
import ShardCore

struct CopyRates: Sendable {
    /// A new replica reports what it has pulled. It still has to ingest the last slices and become a voter.
    static let millisecondsToJoin: UInt64 = 200
    /// To verify a record takes about as long as to verify so many more bytes.
    private static let recordCost: UInt64 = 192
    /// The lowest rate to which client latency throttles a verification, in units of `cost`.
    private static let verificationFloor = CopySpeed(bytesPerSecond: 32 << 20)

    /// Of the newest copy of each kind that could be timed.
    var move: CopySpeed?
    var fill: CopySpeed?
    var restore: CopySpeed?
    /// Of the newest unthrottled verification, in units of `cost`.
    private var verification: CopySpeed?

    var shard: UInt64? { move?.bytesPerSecond }
    var replica: UInt64? { fill?.bytesPerSecond }

    mutating func didVerify(_ bytes: UInt64, copiedAt pace: CopySpeed?, in time: Nanoseconds) {
        guard let pace, !pace.isThrottled, bytes >= CopySpeed.significantBytes,
            let rate = CopySpeed.rate(of: Self.cost(bytes, pace), in: time)
        else { return }
        verification = CopySpeed(bytesPerSecond: rate)
    }

    // MARK: Phases

    /// Under client load, a disk's scheduler gives a verification twice the rate of a copy. Otherwise it runs at
    /// full speed, because `copy.rate` does not apply to it.
    func milliseconds(toVerify bytes: UInt64, copiedAt pace: CopySpeed?) -> UInt64 {
        let unthrottled = milliseconds(toRead: bytes, pace)
        guard let pace else { return unthrottled }
        let half = pace.milliseconds(for: bytes) / 2
        if pace.isThrottled {
            return min(half, Self.verificationFloor.milliseconds(for: Self.cost(bytes, pace)))
        }
        // The default rate is too low for fast hardware.
        return verification == nil ? min(unthrottled, half * 2 / 3) : unthrottled
    }

    /// The last step of a restore, which backs up `bytes` of the new table. An unlimited restore takes three times
    /// as long as that, and up to eight times as long as a verification. Any further time was spent waiting for the
    /// scheduler, and the backup will wait as long.
    ///
    /// Finished shards are backed up while the `uncopied` bytes are restored. That work delays the copy, and does not
    /// shorten the fixed wait at the end.
    func milliseconds(toBackUp bytes: UInt64, copiedAt pace: CopySpeed?, uncopied: UInt64 = 0)
        -> UInt64
    {
        let copy = pace?.milliseconds(for: bytes) ?? 0
        let working = pace?.isThrottled == true ? 0 : 8 * milliseconds(toRead: bytes, pace)
        let wait = DataBackup.lagMax.millisecondsRoundedUp
        let early = (pace?.milliseconds(for: min(bytes, uncopied)) ?? 0) / 3
        return max(wait, copy / 3, copy - min(copy, working)) + min(wait, early)
    }

    private func milliseconds(toRead bytes: UInt64, _ pace: CopySpeed?) -> UInt64 {
        (verification ?? CopySpeed(bytesPerSecond: 128 << 20))
            .milliseconds(for: Self.cost(bytes, pace))
    }

    private static func cost(_ bytes: UInt64, _ pace: CopySpeed?) -> UInt64 {
        let bytes = min(bytes, CopySpeed.bytesMax)
        return bytes + bytes / max(1, pace?.recordBytes ?? .max) * recordCost
    }

    // MARK: Plans; nil until a copy was timed

    /// To copy and verify a shard.
    func seconds(toMove bytes: UInt64) -> UInt64? {
        guard bytes > 0 else { return 0 }
        guard let move else { return nil }
        return TimeEstimate.seconds(
            move.milliseconds(for: bytes) + milliseconds(toVerify: bytes, copiedAt: move))
    }

    /// To copy, verify and back up a table.
    func seconds(toRestore bytes: UInt64) -> UInt64? {
        guard bytes > 0 else { return 0 }
        guard let pace = restore ?? move else { return nil }
        return TimeEstimate.seconds(
            pace.milliseconds(for: bytes) + milliseconds(toVerify: bytes, copiedAt: pace)
                + milliseconds(toBackUp: bytes, copiedAt: pace))
    }

    /// To fill new replicas: one at a time on each disk, and `parallelMax` in all.
    func seconds(toFill plans: [Replacement], parallelMax: UInt64) -> UInt64? {
        let byDisk = Dictionary(plans.map { ($0.new, $0.bytes) }, uniquingKeysWith: +).values
        let longest = max(byDisk.max() ?? 0, byDisk.reduce(0, +) / parallelMax)
        return longest == 0 ? 0 : fill.map { TimeEstimate.seconds($0.milliseconds(for: longest)) }
    }
}
