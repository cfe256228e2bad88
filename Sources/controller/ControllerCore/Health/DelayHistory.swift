// Distinguishes one node's delay from a cluster-wide stall, as on shared storage or a paused host.

import KVBase
import ShardCore

/// The delays in a node's recent heartbeats.
struct DelayHistory: Sendable {
    /// Nodes report a disk as slow if its delay exceeds this.
    private static let slowDisk = Nanoseconds.milliseconds(500)
    /// The shortest stall that every node reports, because an idle node probes its disks once a second.
    static let visibleStall = Nanoseconds.milliseconds(1_500)
    /// How long a disk must be slow to rule out a single short stall, whose measurement an idle node repeats.
    private static let confirmationTime = Nanoseconds.seconds(2)
    /// A disk's slow period ends only after it has not been reported as slow for this long.
    private static let gapMax = Nanoseconds.seconds(1)
    /// The shortest silence or loop delay that counts: four heartbeats. Shorter pauses are normal on a busy node.
    private static let pauseMin = Nanoseconds.milliseconds(600)
    private static let window = Nanoseconds.seconds(3)

    private var peaks = (previous: Nanoseconds.zero, current: Nanoseconds.zero)
    private var windowStart = Instant.origin
    /// The current slow period of each disk, by disk index.
    private var slowPeriods: [(first: Instant, last: Instant)?] = []
    /// The stall history of each disk, by disk index.
    var stalls: [StallHistory] = []

    /// The longest delay of the last 3 to 6 seconds. It is kept that long because nodes do not recover from a shared
    /// stall at the same moment.
    var peak: Nanoseconds { max(peaks.previous, peaks.current) }

    /// Records the delays of a heartbeat. `silence` is the time since the previous one.
    mutating func add(_ heartbeat: NodeHeartbeat, silence: Nanoseconds, now: Instant) {
        if now - windowStart >= Self.window { (peaks, windowStart) = ((peaks.current, .zero), now) }
        peaks.current = max(peaks.current, Self.pause(max(heartbeat.loopDelay, silence)))
        if slowPeriods.count != heartbeat.disks.count {
            slowPeriods = heartbeat.disks.map { _ in nil }
            stalls = heartbeat.disks.map { _ in StallHistory() }
        }
        for (index, disk) in heartbeat.disks.enumerated() {
            peaks.current = max(peaks.current, Self.delay(of: disk))
            stalls[index].add(disk, now: now)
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

    /// Whether the disk's delay is so large, or has lasted so long, that other nodes would have reported it by now if
    /// the stall were shared.
    func isConfirmed(_ disk: DiskReport, index: Int) -> Bool {
        Self.delay(of: disk) >= Self.visibleStall
            || slowTime(ofDisk: index) >= Self.confirmationTime
    }

    /// Whether this node wrote its log without delay during another node's stall.
    func wasUnaffected(by stall: StallHistory.Stall) -> Bool {
        peak < Self.similar(to: stall.length) && stalls.contains { $0.hasWritten(during: stall) }
    }

    /// Returns the shortest delay on another node that may have the same cause as `delay`. It is much lower, because a
    /// stall can reach that node a second later.
    fileprivate static func similar(to delay: Nanoseconds) -> Nanoseconds {
        max(.milliseconds(100), Nanoseconds(delay.count / 10))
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
    /// The most nodes that one comparison samples. In a shared stall every heartbeat causes a
    /// comparison, so its cost must not grow with the cluster.
    private static let comparedMax = 32
    /// A delay this long makes a node an outlier even if no other node holds replicas.
    private static let hangMin = Nanoseconds.seconds(5)

    /// A sample of the nodes that hold replicas. It is spread at irregular distances, because racks
    /// are often numbered in blocks or in rotation.
    private var sampledHolders: [NodeID] {
        let (count, size) = (replicaHolders.count, min(replicaHolders.count, Self.comparedMax))
        return (0..<size).map { (step: Int) in
            let offset = step % (count / size)
            return replicaHolders[step * count / size + offset]
        }
    }

    /// Whether `delay` is particular to node `id`: fewer than half of a sample of the other nodes have a similar delay.
    /// Degraded nodes are left out. Nodes without replicas are idle, so they are compared only if there are no others.
    func isOutlier(_ id: NodeID, delay: Nanoseconds, now: Instant) -> Bool {
        func isOther(_ pulse: Pulse) -> Bool { pulse.node != id && !pulse.isDown }
        var others = sampledHolders.compactMap { pulses[$0] }.filter(isOther)
        if others.isEmpty {
            guard delay >= Self.hangMin, replicaHolders.contains(id) else { return false }
            others = pulses.elements.prefix(Self.comparedMax).filter(isOther)
        }
        // A new controller waits until a second node has reported.
        guard others.isEmpty || others.contains(where: { $0.peakDelay != nil }) else {
            return false
        }
        let peaks = others.filter { !$0.isSlow }.compactMap { pulse in
            pulse.peakDelay.map { max($0, DelayHistory.pause(now - pulse.lastHeard)) }
        }
        let delayed = peaks.count { $0 >= DelayHistory.similar(to: delay) }
        return delayed == 0 || 2 * delayed < peaks.count
    }
}
