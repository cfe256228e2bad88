// Finds nodes that are much slower than their peers, although no single delay exceeds a fixed limit.

import KVBase
import ShardCore

/// Compares each node's stalls and log writes with those of its peers, at one sample per node and
/// second. Peers are looked up only for a node whose own figures are bad.
public struct PeerComparison: Sendable {
    /// Descriptions of how a node is slower than its peers, with the measured values.
    public struct Symptoms: Hashable, Sendable {
        public var stall: String?
        /// How each disk is slower than those of the peers, by disk index. Nil for a disk that is not.
        var disks: [String?] = []

        var isEmpty: Bool { stall == nil && disks.allSatisfy { $0 == nil } }

        public func disk(_ index: Int) -> String? { index < disks.count ? disks[index] : nil }
    }

    /// The threshold for a slow node: its measurement must reach both `floor` and `factor` times its peers' median.
    private struct Limit: Sendable {
        /// The limit on event loop stalls, in thousandths of the elapsed time.
        static let stall = Limit(floor: 250, factor: 3)
        /// The limit on the latency of log writes, in milliseconds.
        static let logWrite = Limit(floor: 100, factor: 5)

        let floor: UInt64
        let factor: UInt64
    }

    /// The five latest samples, oldest first.
    private struct Series: Sendable {
        private var samples = [UInt64](repeating: 0, count: 5)

        var latest: UInt64 { samples[4] }
        var peak: UInt64 { samples.max() ?? 0 }
        /// The median. An isolated stall touches at most two samples, so it does not show here.
        var sustained: UInt64 { samples.sorted()[2] }
        /// The value to use when this node is the baseline for judging another node: the highest of the median and the
        /// last two samples. When all nodes slow down, this node may be one report behind.
        var pessimistic: UInt64 { max(sustained, samples[3], samples[4]) }

        mutating func add(_ sample: UInt64) {
            samples.removeFirst()
            samples.append(sample)
        }
    }

    /// A node's stalled time in thousandths, and the log write latency of its slowest disk in milliseconds.
    private struct Severity: Sendable {
        let stall: UInt64
        let logWrite: UInt64

        /// Whether `other` is not much worse than this severity: each of its measurements is below `Limit.floor`, or
        /// less than 1.5 times the same measurement here.
        func explains(_ other: Severity) -> Bool {
            other.stall < max(Limit.stall.floor, stall * 3 / 2)
                && other.logWrite < max(Limit.logWrite.floor, logWrite * 3 / 2)
        }
    }

    /// A record of a node becoming slow: when it happened, which groups the node led, and how slow it was.
    private struct Episode: Sendable {
        let at: Instant
        let led: [GroupID]
        let severity: Severity
    }

    private struct History: Sendable {
        /// The share of time in which the event loop stalled, or nil for a node that does not report it.
        var stall: Series?
        var cpuLimit: UInt64?
        var isQuotaExhausted = false
        var logWrites: [Series] = []
        var symptoms = Symptoms()
        /// When the node last became slow, how slow it was, and which groups it led then.
        var onset: Episode?

        func severity(_ figure: (Series) -> UInt64) -> Severity {
            Severity(stall: stall.map(figure) ?? 0, logWrite: logWrites.map(figure).max() ?? 0)
        }

        var looksWell: Bool {
            (stall?.latest ?? 0) < Limit.stall.floor
                && logWrites.allSatisfy { $0.latest < Limit.logWrite.floor }
        }
    }

    /// If a node becomes slow within this time of a peer whose leaders it took over, those groups may be the cause.
    private static let followTime = Nanoseconds.seconds(10)
    private static let overloadMemory = Nanoseconds.seconds(600)
    /// The use of its CPU quota, in thousandths, from which a node counts as throttled. Load is uneven within a second,
    /// so throttling begins below the full quota.
    private static let throttledUse: UInt32 = 750

    private var histories = SortedRecords<NodeID, History>()
    /// Episodes whose groups seem to slow down whichever node leads them. Each expires after `overloadMemory`, because
    /// it may have been a coincidence.
    private var overloading: [Episode] = []

    public init() {}

    public func symptoms(of node: NodeID) -> Symptoms { histories[node]?.symptoms ?? Symptoms() }

    /// Clears the history of a node that restarted or was removed.
    public mutating func forget(_ node: NodeID) { histories.remove(node) }

    /// Records a node's latest measurements, and updates its `Symptoms` by comparing them with its peers. `led` returns
    /// the groups that the node leads.
    public mutating func observe(
        _ node: NodeID, vitals: NodeVitals?, disks: [DiskReport], now: Instant,
        peers: () -> [NodeID], led: () -> [GroupID]
    ) {
        var history = histories[node] ?? History()
        history.stall = vitals == nil ? nil : history.stall ?? Series()
        history.cpuLimit = vitals.map { UInt64($0.cpuLimit) }
        history.isQuotaExhausted = vitals?.isQuotaExhausted == true
        if let vitals {
            history.stall?.add(isThrottledByLoad(vitals, peers) ? 0 : UInt64(vitals.stalled))
        }
        if history.logWrites.count != disks.count {
            history.logWrites = disks.map { _ in Series() }
        }
        for (index, disk) in disks.enumerated() {
            history.logWrites[index].add(
                disk.state == .failed ? 0 : disk.logDelay.count / 1_000_000)
        }
        var symptoms = judge(history, disks, peers)
        if !symptoms.isEmpty, history.symptoms.isEmpty {
            let groups = led()
            // A node that has recovered already may just have been the last to do so.
            if history.looksWell
                || isOverloaded(history.severity(\.sustained), by: groups, peers: peers(), now: now)
            {
                symptoms = Symptoms()
            } else {
                history.onset = Episode(at: now, led: groups, severity: history.severity(\.peak))
            }
        }
        history.symptoms = symptoms
        histories.set(history, for: node)
    }

    /// Whether the node stalls only because load uses up its CPU quota, and that quota is at least half of its peers'
    /// median. Such a node needs the balancer, because its leaders would overload any peer too. A node with a smaller
    /// quota is at fault itself.
    private func isThrottledByLoad(_ vitals: NodeVitals, _ peers: () -> [NodeID]) -> Bool {
        guard vitals.quotaUse >= Self.throttledUse else { return false }
        let usual = peers().compactMap { histories[$0]?.cpuLimit }.upperMedian ?? 0
        return 2 * UInt64(vitals.cpuLimit) >= usual
    }

    private func judge(_ history: History, _ disks: [DiskReport], _ peers: () -> [NodeID])
        -> Symptoms
    {
        func excess(
            _ series: Series?, _ limit: Limit, ofPeer: (History) -> UInt64?
        ) -> (own: UInt64, usual: UInt64)? {
            guard let own = series?.sustained, own >= limit.floor,
                let usual = peers().compactMap({ histories[$0].flatMap(ofPeer) }).upperMedian,
                own >= usual * limit.factor
            else { return nil }
            return (own, usual)
        }
        return Symptoms(
            stall: excess(history.stall, .stall) { $0.stall?.pessimistic }.map {
                "its process is stalled \($0.own / 10) % of the time, compared with \($0.usual / 10) % for its peers"
                    + (history.isQuotaExhausted ? ", and its CPU quota is exhausted" : "")
            },
            disks: zip(disks, history.logWrites).map { disk, series in
                // An idle node repeats its last measurement, so one stall shows longer there than on its peers.
                excess(series, .logWrite) { $0.logWrites.map(\.peak).max() }.map {
                    "its disk \(disk.path) takes \($0.own) ms for a log write, compared with "
                        + "\($0.usual) ms for its peers"
                }
            })
    }

    /// Whether a node is slow because of the groups that it leads (`led`), which made a peer similarly slow until that
    /// peer lost them. If so, records the groups in `overloading`.
    ///
    /// That happens under a resource limit that the nodes cannot see. Moving the leaders again would only pass the
    /// overload on.
    private mutating func isOverloaded(
        _ severity: Severity, by led: [GroupID], peers: [NodeID], now: Instant
    ) -> Bool {
        overloading.removeAll { now - $0.at > Self.overloadMemory }
        func explains(_ episode: Episode) -> Bool {
            episode.severity.explains(severity) && episode.led.contains(where: led.contains)
        }
        if overloading.contains(where: explains) { return true }
        for peer in peers {
            guard let history = histories[peer], history.looksWell, let onset = history.onset,
                now - onset.at <= Self.followTime, explains(onset)
            else { continue }
            overloading.append(
                Episode(at: now, led: onset.led.filter(led.contains), severity: onset.severity))
            return true
        }
        return false
    }
}

extension [UInt64] {
    /// The median, or the higher of the two middle values. With two peers this is the worse one, so
    /// a node stands out only against a majority of them.
    public var upperMedian: UInt64? { isEmpty ? nil : sorted()[count / 2] }
}
