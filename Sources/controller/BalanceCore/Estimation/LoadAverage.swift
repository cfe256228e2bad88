// Turns the noisy, lagging reports of one group into an estimate with a known error.

import KVBase

struct LoadAverage: Sendable {
    /// The period in seconds over which each load report is already averaged.
    static let reportSeconds = 10
    private static let samplesMax = 120

    /// The mean load since the load last changed. It is stored multiplied by 1,000, so that small updates are not lost
    /// to rounding.
    private var recent = Load.zero
    private var samples = 0
    /// The long-term mean load, multiplied by 1,000. Changes of load do not reset it, and it is used for bursty groups.
    private var long = Load.zero
    private var noise = Noise()
    private var bursts = BurstDetector()
    private var lagsUntil = Instant.origin

    var isBursty: Bool { bursts.isBursty }

    var load: Load { (isBursty ? long : recent).scaled(1) }

    /// The standard error of the estimate `load`, in thousandths of `load`.
    var error: Int {
        let seconds = Self.reportSeconds + (isBursty ? Self.samplesMax : samples)
        let ofReport = isBursty ? Noise.ofCounting(load) : noise.relative(to: load)
        return (ofReport * ofReport * Self.reportSeconds / seconds).squareRoot
    }

    /// Adds a load report. Call this once a second. `window` is the number of samples in the long-term mean.
    mutating func observe(_ report: Load, window: Int, now: Instant) {
        let known = recent.scaled(1)
        guard now >= lagsUntil || report.leader > known.leader else { return }
        let tolerance = known.leader.scaled(max(4 * noise.relative(to: known), 40))
        if abs(report.leader - known.leader) > tolerance { samples = 0 }
        samples = min(samples + 1, Self.samplesMax)
        recent = Self.blend(recent, report, window: samples)
        long = Self.blend(long, report, window: window)
        noise.observe(report)
        bursts.observe(report, now: now)
    }

    /// Ignores reports below the current estimate until `until`, because they understate the load, as when a new leader
    /// counts from zero.
    mutating func expectLag(until: Instant) { lagsUntil = max(lagsUntil, until) }

    /// Restarts the short-term mean with the next report. The long-term mean and the burst detection are kept.
    mutating func restart() { samples = 0 }

    mutating func forgetBursts() { bursts.forgetSwings() }

    /// Moves `moved`, the load of a shard that changed groups, out of this group's averages and into `other`, the
    /// receiving group's averages.
    mutating func give(_ moved: Load, to other: inout LoadAverage) {
        let whole = load
        // The shard may have all of the group's writes, or none.
        func part(of mean: Load) -> Load {
            Load(
                leader: mean.leader.scaled(moved.leader, of: max(whole.leader, moved.leader)),
                follower: mean.follower.scaled(
                    moved.follower, of: max(whole.follower, moved.follower)),
                requests: mean.requests.scaled(
                    moved.requests, of: max(whole.requests, moved.requests)))
        }
        let (recentPart, longPart) = (part(of: recent), part(of: long))
        (recent, other.recent) = (recent - recentPart, other.recent + recentPart)
        (long, other.long) = (long - longPart, other.long + longPart)
        (samples, other.samples) = (0, 0)
        bursts.rebase()
        if !other.isBursty { other.bursts = bursts }
        other.bursts.rebase()
    }

    private static func blend(_ mean: Load, _ report: Load, window: Int) -> Load {
        mean.scaled(window - 1, of: window) + report.scaled(1_000, of: window)
    }
}

/// Estimates how much a group's load reports scatter while its actual load stays the same.
private struct Noise: Sendable {
    private var last = 0
    private var slope = 0
    /// A moving average of how much the slope of the reported leader cost changes between reports, multiplied by 16. A
    /// steady ramp does not raise it.
    private var roughness = 0

    /// Returns the relative standard error, in thousandths, that comes from counting randomly arriving requests over
    /// one report period.
    static func ofCounting(_ load: Load) -> Int {
        1_000 / (max(1, load.requests) * LoadAverage.reportSeconds).squareRoot
    }

    /// Returns the noise of reports in thousandths of `load`, at most 300. It exceeds the counting error (`ofCounting`)
    /// if a few expensive requests, such as scans, cause most of the cost.
    func relative(to load: Load) -> Int {
        // A sliding sum of ten seconds scatters about 2.4 times as much as its slope changes.
        min(300, max(Self.ofCounting(load), roughness.scaled(2_400 / 16, of: load.leader)))
    }

    mutating func observe(_ report: Load) {
        let change = abs(report.leader - last - slope)
        (slope, last) = (report.leader - last, report.leader)
        // A single jump is a change of load, not noise.
        let limit = report.leader.scaled(max(5, relative(to: report)))
        roughness += min(change, limit) - roughness / 16
    }
}

extension Int {
    /// The square root, rounded down. It uses Newton's method, because the core modules use no floating point.
    var squareRoot: Int {
        guard self > 1 else { return self }
        var root = 1 << ((bitWidth - leadingZeroBitCount + 1) / 2)
        while root > self / root { root = (root + self / root) / 2 }
        return root
    }
}
