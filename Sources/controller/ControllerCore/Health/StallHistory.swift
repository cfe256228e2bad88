// Finds disks that stall briefly but repeatedly.
//
// An idle node writes once a second and can miss a short stall of shared storage, so the absence of a report proves
// nothing. A stall counts against a disk only if a peer completed a write while it lasted.

import KVBase
import ShardCore

/// The recent stalls and log writes of one disk.
struct StallHistory: Sendable {
    struct Stall: Sendable {
        let start: Instant
        var length: Nanoseconds
        fileprivate var isOver = false
    }

    static let window = Nanoseconds.seconds(300)
    private static let isolatedMin = 3
    /// How long to wait after a stall ends before judging it, so that peers can report the same stall.
    private static let reportTime = Nanoseconds.seconds(1)
    /// A peer's write this close to the end of a stall does not show that the peer was unaffected, because a shared
    /// stall would hardly have delayed it.
    private static let endMargin = Nanoseconds.milliseconds(200)
    /// How long completed log writes are remembered: long enough for a short stall and the wait until it is judged.
    private static let writeRetention = Nanoseconds.seconds(4)

    private var pending: Stall?
    private var judged: [(at: Instant, isIsolated: Bool)] = []
    private var lastReport: (at: Instant, logDelay: Nanoseconds, isSlow: Bool)?
    /// The intervals between heartbeats in which the log was written.
    private var writes: [(from: Instant, to: Instant)] = []
    /// A finished stall that peers have had time to report too. It is set only until the next heartbeat.
    private(set) var due: Stall?

    mutating func add(_ disk: DiskReport, now: Instant) {
        // The duration is in nanoseconds, so it changes with practically every write.
        if let last = lastReport, last.logDelay != disk.logDelay {
            writes.removeAll { now - $0.to > Self.writeRetention }
            writes.append((last.at, now))
        }
        // Only the first slow report dates a stall. Later ones may repeat the duration of a finished write.
        let isOnset = disk.state == .slow && lastReport?.isSlow == false
        lastReport = (now, disk.logDelay, disk.state == .slow)
        due = nil
        let delay = DelayHistory.delay(of: disk)
        if var stall = pending {
            if disk.state != .slow { stall.isOver = true }
            if !stall.isOver { stall.length = max(stall.length, delay) }
            pending = stall
            guard stall.isOver else { return }
            // A longer stall degrades the disk by itself.
            if stall.length < DelayHistory.visibleStall {
                guard now - stall.start >= stall.length + Self.reportTime else { return }
                due = stall
            }
            pending = nil
        } else if isOnset {
            pending = Stall(start: .origin + (now - .origin - delay), length: delay)
        }
    }

    func hasWritten(during stall: Stall) -> Bool {
        writes.contains {
            $0.from >= stall.start && $0.to + Self.endMargin <= stall.start + stall.length
        }
    }

    mutating func record(isIsolated: Bool, now: Instant) {
        judged.removeAll { now - $0.at > Self.window }
        judged.append((now, isIsolated))
    }

    /// Returns the number of this disk's stalls within the last `window`, including stalls that other nodes had too.
    func count(now: Instant) -> Int { judged.count { now - $0.at <= Self.window } }

    /// Whether the disk stalled on its own at least 3 times plus twice `peerCount`, the typical stall count of its
    /// peers. Busy disks may all stall now and then, each at its own time. Call this after `record`.
    func standsOut(peerCount: Int) -> Bool {
        judged.count(where: \.isIsolated) >= Self.isolatedMin + 2 * peerCount
    }
}
