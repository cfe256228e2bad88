// Measured rates of copies and verifications, and how long each phase of an operation takes at those rates.

import KVBase

struct CopyRates: Sendable {
    /// The time from a new replica's last progress report until it is a voter. It reports slices
    /// when it has pulled them, and must still ingest them.
    static let millisecondsToJoin: UInt64 = 200
    /// The overhead of verifying one record, as an equivalent number of bytes.
    private static let recordCost: UInt64 = 192
    /// The assumed speed of an unthrottled verification until one was timed. Its bytes include `recordCost` for each
    /// record.
    private static let defaultVerification = CopySpeed(bytesPerSecond: 128 << 20)
    /// The usual duration of a verification, in percent of the duration of its copy. It is about a third at full speed,
    /// and half when both are throttled for clients or by `copy.rate`.
    private static let usualVerificationPercent: UInt64 = 40

    /// The speeds of the newest timed shard move, replica snapshot and restore.
    var move: CopySpeed?
    var snapshot: CopySpeed?
    var restore: CopySpeed?
    /// The speed of the latest unthrottled verification, or nil if none was timed. Its bytes include `recordCost` for
    /// each record.
    private var verification: CopySpeed?
    /// The duration of the newest unthrottled verification, in percent of the duration of its copy.
    private var verificationPercent = CopyRates.usualVerificationPercent

    var shard: UInt64? { move?.bytesPerSecond }
    var replica: UInt64? { snapshot?.bytesPerSecond }

    mutating func didVerify(_ bytes: UInt64, copiedAt speed: CopySpeed?, in time: Nanoseconds) {
        guard let speed, !speed.isThrottled, bytes >= CopySpeed.significantBytes,
            let rate = CopySpeed.rate(of: Self.cost(bytes, speed), in: time)
        else { return }
        verification = CopySpeed(bytesPerSecond: rate)
        // Waiting for heartbeats dominates the share of a short copy.
        let copy = speed.milliseconds(for: bytes)
        guard copy >= 1_000 else { return }
        verificationPercent = min(100, max(10, time.millisecondsRoundedUp * 100 / copy))
    }

    // MARK: Phases

    /// Estimates the verification time of a moved shard. The copy has read the same records on the same
    /// nodes, so its speed already reflects their number and size, the load of the machines and `copy.rate`.
    func milliseconds(toVerify bytes: UInt64, copiedAt speed: CopySpeed?) -> UInt64 {
        guard let speed else {
            return (verification ?? Self.defaultVerification).milliseconds(for: bytes)
        }
        let percent = speed.isThrottled ? Self.usualVerificationPercent : verificationPercent
        return speed.milliseconds(for: bytes) * percent / 100
    }

    /// Estimates the verification time of restored data. An unthrottled restore's speed is a poor
    /// guide, because it depends on the backup destination, which a verification does not read.
    func milliseconds(toVerifyRestored bytes: UInt64, copiedAt speed: CopySpeed?) -> UInt64 {
        guard let speed, !speed.isThrottled else {
            return milliseconds(toVerify: bytes, copiedAt: speed)
        }
        let cost = Self.cost(bytes, speed)
        if let verification { return verification.milliseconds(for: cost) }
        // The usual rate is too low for fast hardware.
        return min(
            Self.defaultVerification.milliseconds(for: cost), speed.milliseconds(for: bytes) / 3)
    }

    /// Estimates the duration of the last step of a restore, which backs up `bytes` of the new table.
    ///
    /// An unthrottled restore's copy takes about three times as long as this step, and up to eight times as long as
    /// reading the records. Any further time was spent waiting for the scheduler, and the backup will wait as long.
    /// Finished shards are backed up while the remaining `uncopied` bytes are restored. That work delays the copy, and
    /// does not shorten the fixed wait at the end.
    func milliseconds(toBackUp bytes: UInt64, copiedAt speed: CopySpeed?, uncopied: UInt64 = 0)
        -> UInt64
    {
        let copy = speed?.milliseconds(for: bytes) ?? 0
        let reading = Self.defaultVerification.milliseconds(for: Self.cost(bytes, speed))
        let working = speed?.isThrottled == true ? 0 : 8 * reading
        let wait = DataBackup.lagMax.millisecondsRoundedUp
        let early = (speed?.milliseconds(for: min(bytes, uncopied)) ?? 0) / 3
        return max(wait, copy / 3, copy - min(copy, working)) + min(wait, early)
    }

    private static func cost(_ bytes: UInt64, _ speed: CopySpeed?) -> UInt64 {
        let bytes = min(bytes, CopySpeed.bytesMax)
        return bytes + bytes / max(1, speed?.recordBytes ?? .max) * recordCost
    }

    // MARK: Plans; nil until a copy was timed

    /// Estimates the time to copy and verify a shard, or returns nil if no speed is known. `limit` is `copy.rate` in
    /// bytes per second, if it is set for the cluster.
    func seconds(toMove bytes: UInt64, limit: UInt64? = nil) -> UInt64? {
        guard bytes > 0 else { return 0 }
        var speed = move
        if let limit, limit < speed?.bytesPerSecond ?? .max {
            speed = CopySpeed(bytesPerSecond: limit, isThrottled: true)
        }
        guard let move = speed else { return nil }
        return TimeEstimate.seconds(
            move.milliseconds(for: bytes) + milliseconds(toVerify: bytes, copiedAt: move))
    }

    /// Estimates the time to restore, verify and back up a table. Returns nil until a restore or shard move was timed.
    func seconds(toRestore bytes: UInt64) -> UInt64? {
        guard bytes > 0 else { return 0 }
        guard let speed = restore ?? move else { return nil }
        return TimeEstimate.seconds(
            speed.milliseconds(for: bytes) + milliseconds(toVerifyRestored: bytes, copiedAt: speed)
                + milliseconds(toBackUp: bytes, copiedAt: speed))
    }

    /// Estimates the time to copy new replicas, one at a time on each disk and `parallelMax` at a time in all. Returns
    /// nil until a replica's copy was timed.
    func seconds(toCopyReplicas plans: [Replacement], parallelMax: UInt64) -> UInt64? {
        let byDisk = Dictionary(plans.map { ($0.new, $0.bytes) }, uniquingKeysWith: +).values
        return seconds(toCopy: Array(byDisk), parallelMax: parallelMax)
    }

    /// Estimates the time for copies of these sizes, `parallelMax` at a time. Returns nil until a replica's copy was
    /// timed.
    func seconds(toCopy sizes: [UInt64], parallelMax: UInt64) -> UInt64? {
        let longest = max(sizes.max() ?? 0, sizes.reduce(0, +) / parallelMax)
        return longest == 0
            ? 0 : snapshot.map { TimeEstimate.seconds($0.milliseconds(for: longest)) }
    }
}
