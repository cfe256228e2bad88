// Tells a delay of one node from a stall of the whole cluster, as on shared storage or a paused host.

import KVBase
import ShardCore

/// The delays in a node's recent heartbeats.
struct DelayHistory: Sendable {
    /// Nodes report a disk as slow above this.
    private static let slowDisk = Nanoseconds.milliseconds(500)
    /// An idle node probes its disks once a second, so it reports any stall that lasts this long.
    private static let visibleStall = Nanoseconds.milliseconds(1_500)
    /// An idle node repeats its last measurement. After this long it cannot be that of a single shorter stall.
    private static let confirmationTime = Nanoseconds.seconds(2)
    /// Good reports for less than this do not end a slow period.
    private static let gapMax = Nanoseconds.seconds(1)
    /// Four heartbeats. Shorter pauses are normal on a busy node.
    private static let pauseMin = Nanoseconds.milliseconds(600)
    private static let window = Nanoseconds.seconds(3)

    private var peaks = (previous: Nanoseconds.zero, current: Nanoseconds.zero)
    private var windowStart = Instant.origin
    /// By index of the disk.
    private var slowPeriods: [(first: Instant, last: Instant)?] = []

    /// The longest delay of the last one to two windows. Nodes do not recover from a stall at the same moment.
    var peak: Nanoseconds { max(peaks.previous, peaks.current) }

    /// `silence` is the time since the previous heartbeat.
    mutating func add(_ heartbeat: NodeHeartbeat, silence: Nanoseconds, now: Instant) {
        if now - windowStart >= Self.window { (peaks, windowStart) = ((peaks.current, .zero), now) }
        peaks.current = max(peaks.current, Self.pause(max(heartbeat.loopDelay, silence)))
        if slowPeriods.count != heartbeat.disks.count {
            slowPeriods = heartbeat.disks.map { _ in nil }
        }
        for (index, disk) in heartbeat.disks.enumerated() {
            peaks.current = max(peaks.current, Self.delay(of: disk))
            if disk.state == .slow {
                slowPeriods[index] = (slowPeriods[index]?.first ?? now, now)
            } else if let period = slowPeriods[index], now - period.last >= Self.gapMax {
                slowPeriods[index] = nil
            }
        }
    }

    /// For how long the disk has been reported as slow.
    func slowTime(ofDisk index: Int) -> Nanoseconds {
        guard index < slowPeriods.count, let period = slowPeriods[index] else { return .zero }
        return period.last - period.first
    }

    /// Whether other nodes would have reported by now if they were as slow as this disk.
    func isConfirmed(_ disk: DiskReport, index: Int) -> Bool {
        Self.delay(of: disk) >= Self.visibleStall
            || slowTime(ofDisk: index) >= Self.confirmationTime
    }

    static func delay(of disk: DiskReport) -> Nanoseconds {
        guard disk.state != .failed else { return .zero }
        return max(disk.logDelay, disk.engineDelay, disk.state == .slow ? slowDisk : .zero)
    }

    fileprivate static func pause(_ time: Nanoseconds) -> Nanoseconds {
        time >= pauseMin ? time : .zero
    }
}

extension Nodes {
    /// Whether fewer than half of the other nodes have a delay like this one. Spares are no measure, because they are
    /// idle, nor are nodes that are ill already. False if there is no other node to ask.
    func isOutlier(_ id: NodeID, delay: Nanoseconds, now: Instant) -> Bool {
        // The stall may have reached another node a second later.
        let similar = max(.milliseconds(100), Nanoseconds(delay.count / 10))
        var (others, well, delayed) = (0, 0, 0)
        for pulse in pulses.elements where pulse.node != id && !pulse.isDown {
            guard let peak = pulse.peakDelay else { continue }
            others += 1
            if pulse.isSlow { continue }
            if max(peak, DelayHistory.pause(now - pulse.lastHeard)) >= similar {
                delayed += 1
            } else {
                well += 1
            }
        }
        return others > 0 && (delayed == 0 || delayed < well)
    }
}
