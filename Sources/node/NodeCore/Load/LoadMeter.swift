// Counts what a node's groups and shards are asked, and samples the keys.

import KVBase
import ShardCore

/// The load of everything that one node leads. Counting takes some ten nanoseconds (a few hundred when requests
/// alternate between many thousand shards), and allocates only for the keys that are sampled.
///
/// A new shard or group starts from zero. Only a shard that another group has handed over is assumed to have had its
/// present rate before, so that its load leaves one group and appears in the other at once.
///
/// It keeps about 200 bytes for each shard with requests in the last 20 s, up to `countedShardsMax` shards.
public struct LoadMeter: Sendable {
    /// The highest sampling weight of one request, in small requests, so that a large one does not look like a hot key.
    private static let weightMax = 4 * KeySampler.interval
    private static let samplesPerPageMax: UInt64 = 32
    /// A shard with less than one request per second is reported only if it uses this many µs of CPU time per second.
    private static let rareCostMin: UInt32 = 1_000
    static let sampledShardsMax = LoadReport.shardsMax
    static let countedShardsMax = 65_536

    /// The cumulative counts of the requests that one group's replica has admitted.
    public struct GroupTotals: Hashable, Sendable {
        public var group: GroupID
        public var reads: UInt64
        public var writes: UInt64
        /// Whether the node measures the CPU time of all the group's requests.
        public var isMeasured: Bool

        public init(group: GroupID, reads: UInt64, writes: UInt64, isMeasured: Bool = false) {
            self.isMeasured = isMeasured
            self.group = group
            self.reads = reads
            self.writes = writes
        }
    }

    private struct GroupSlot: Sendable {
        var group: GroupID
        var reads: WindowCounter
        var writes: WindowCounter
    }

    private var slots: [ShardCounters] = []
    /// The current window's load of the shards that have since been handed over to another group.
    private var departed: [TimedHeat] = []
    /// Maps each shard to its index in `slots`. It is never iterated, so its order does not matter.
    private var indexes: [ShardID: Int] = [:]
    /// Caches the slot indexes of recently used shards by the lowest bits of their ids, which is cheaper than `indexes`.
    private var recent = [(shard: ShardID, index: Int)](repeating: (.none, 0), count: recentMax)
    private static let recentMax = 512
    /// The groups, in order of their ids.
    private var groups: [GroupSlot] = []
    private var keys: KeySampler
    private var window: RateWindow

    public init(seed: UInt64, now: Instant) {
        keys = KeySampler(seed: seed)
        window = RateWindow(now: now)
    }

    /// The number of samples that were left out because the key is too long.
    public var keysSkipped: UInt64 { keys.keysSkipped }

    // MARK: Counting

    /// Counts one operation on a shard of `group`. `routedKey` is its key, and `bytes` the size of its request.
    public mutating func count(
        _ owned: OwnedShard, group: GroupID, isWrite: Bool, bytes: Int = 0, times: UInt64 = 1,
        routedKey: UnsafeRawBufferPointer
    ) {
        guard let index = position(of: owned.shard.id, group) else { return }
        if isWrite {
            slots[index].writes.add(times)
            slots[index].bytesWritten.add(UInt64(bytes) &* times)
        } else {
            slots[index].reads.add(times)
            slots[index].bytesRead.add(UInt64(bytes) &* times)
        }
        let weight =
            (1 + Self.weight(ofBytes: bytes, isWrite: isWrite))
            &* min(times, Self.samplesPerPageMax * KeySampler.interval)
        for _ in 0..<keys.samplesDue(after: weight) { sample(index, routedKey) }
    }

    /// Returns the sampling weight of a payload: the number of small requests that cost as much, up to `weightMax`. It
    /// is 0 below 2 KiB.
    @inline(__always) static func weight(ofBytes bytes: Int, isWrite: Bool) -> UInt64 {
        guard bytes >= 2_048 else { return 0 }
        let cost = LoadCost(
            reads: 0, writes: 0, bytesRead: isWrite ? 0 : UInt64(bytes),
            bytesWritten: isWrite ? UInt64(bytes) : 0)
        return min(weight(of: cost), weightMax)
    }

    private static func weight(of cost: LoadCost) -> UInt64 {
        UInt64(cost.leader / LoadCost(reads: 1, writes: 0).leader)
    }

    public mutating func count(_ reads: ReadTally, group: GroupID) {
        for run in reads.runs {
            guard let index = position(of: run.shard, group) else { continue }
            slots[index].bytesRead.add(UInt64(run.receivedBytes + run.sentBytes))
            slots[index].reads.add(UInt64(run.count))
        }
        for (shard, key) in reads.samples {
            if let index = position(of: shard, group) { key.withUnsafeBytes { sample(index, $0) } }
        }
    }

    /// Counts one page of a scan as a read of each shard in `parts`. A RANGE table samples the start key `from`; a HASH
    /// table samples no key, since the page covers all virtual ranges.
    public mutating func countList(_ parts: [OwnedShard], group: GroupID, from: Bytes) {
        for owned in parts {
            if case .range = owned.partitioning, owned.shard.range.contains(from) {
                from.withUnsafeBytes {
                    count(owned, group: group, isWrite: false, routedKey: $0)
                }
            } else if let index = position(of: owned.shard.id, group) {
                slots[index].reads.add(1)
            }
        }
    }

    /// Adds the response size of an operation that was already counted.
    public mutating func add(
        bytes: Int, to owned: OwnedShard, group: GroupID, routedKey: UnsafeRawBufferPointer? = nil
    ) {
        guard let index = position(of: owned.shard.id, group) else { return }
        slots[index].bytesRead.add(UInt64(bytes))
        let weight = Self.weight(ofBytes: bytes, isWrite: false)
        guard weight > 0, let routedKey else { return }
        for _ in 0..<keys.samplesDue(after: weight) { sample(index, routedKey) }
    }

    /// Adds the bytes of one page of a scan to the shards in `parts`: to the first in a RANGE table, and evenly to all
    /// in a HASH table. `key` returns the key of the page's record at an index, for sampling.
    public mutating func addList(
        _ parts: [OwnedShard], group: GroupID, records: Int, bytes: Int,
        key: (Int) -> Bytes? = { _ in nil }
    ) {
        guard let first = parts.first else { return }
        let sources = Self.sources(of: parts)
        for owned in sources {
            guard let index = position(of: owned.shard.id, group) else { return }
            slots[index].bytesListed.add(UInt64(bytes / sources.count))
        }
        let cost = LoadCost(reads: 0, writes: 0, bytesRead: UInt64(bytes), listed: UInt64(records))
        let weight = min(
            Self.weight(of: cost), UInt64(records) * Self.weightMax,
            Self.samplesPerPageMax * KeySampler.interval)
        for _ in 0..<keys.samplesDue(after: weight) {
            guard let key = key(keys.randomIndex(below: records)) else { return }
            let routed = key.withUnsafeBytes { first.partitioning.routedKey($0) }
            guard let owned = sources.first(where: { $0.shard.range.contains(routed) }),
                let index = position(of: owned.shard.id, group)
            else { continue }
            routed.withUnsafeBytes { sample(index, $0) }
        }
    }

    private static func sources(of parts: [OwnedShard]) -> ArraySlice<OwnedShard> {
        parts.first?.partitioning == .range ? parts.prefix(1) : parts[...]
    }

    /// Adds the CPU time of a request on one shard, or of a page of a list over `parts`.
    public mutating func add(time: Nanoseconds, to parts: [OwnedShard], group: GroupID) {
        let sources = Self.sources(of: parts)
        for owned in sources {
            guard let index = position(of: owned.shard.id, group) else { return }
            slots[index].timed.add(time.count / UInt64(sources.count))
        }
    }

    /// Adds to `shard` its share of the CPU time that was spent on a request frame or log entry.
    public mutating func add(_ time: ReplicaTimes, to shard: ShardID, group: GroupID) {
        guard let index = position(of: shard, group) else { return }
        slots[index].timed.add(time.leader.count)
        // The balancer tells writes from reads by this time, so it is kept even without followers.
        guard time.follower > .zero else { return }
        slots[index].followerTime.add(time.follower.count)
        slots[index].followers = UInt8(clamping: time.followers)
    }

    /// Samples the key of a command that took `time` on the CPU, as often as if it had been requested by small reads of
    /// the same total cost.
    public mutating func sample(
        _ routedKey: UnsafeRawBufferPointer, of owned: OwnedShard, group: GroupID, time: Nanoseconds
    ) {
        let cost = LoadCost(leader: UInt32(clamping: time.count / 1_000), follower: 0)
        let weight = min(Self.weight(of: cost), Self.samplesPerPageMax * KeySampler.interval)
        guard weight > 0, let index = position(of: owned.shard.id, group) else { return }
        for _ in 0..<keys.samplesDue(after: weight) { sample(index, routedKey) }
    }

    private mutating func position(of shard: ShardID, _ group: GroupID) -> Int? {
        let entry = recent[Self.cacheIndex(shard)]
        if entry.shard == shard {
            slots[entry.index].group = group
            return entry.index
        }
        if let index = indexes[shard] {
            slots[index].group = group
            recent[Self.cacheIndex(shard)] = (shard, index)
            return index
        }
        guard slots.count < Self.countedShardsMax else { return nil }
        return add(ShardCounters(shard: shard, group: group))
    }

    private static func cacheIndex(_ shard: ShardID) -> Int {
        Int(shard.rawValue % UInt32(recentMax))
    }

    /// Drops the shard's entry in `recent`, because its slot is about to move or be removed.
    private mutating func dropCachedIndex(of shard: ShardID) {
        let index = Self.cacheIndex(shard)
        if recent[index].shard == shard { recent[index] = (.none, 0) }
    }

    private mutating func add(_ slot: ShardCounters) -> Int {
        indexes[slot.shard] = slots.count
        slots.append(slot)
        return slots.count - 1
    }

    private mutating func sample(_ index: Int, _ routedKey: UnsafeRawBufferPointer) {
        keys.sample(routedKey, of: slots[index].shard)
    }

    // MARK: Changes of shards

    /// Divides the load and the key samples of a shard that was split at `key` between it and the new shard `right`.
    /// The load is divided in proportion to the samples, or evenly if there are too few.
    public mutating func split(_ shard: ShardID, at key: Bytes, into right: ShardID) {
        guard let index = indexes[shard], indexes[right] == nil,
            slots.count < Self.countedShardsMax
        else { return }
        let part = keys.split(shard, at: key, into: right)
        let upper = slots[index].split(part.above, of: part.all, into: right)
        _ = add(upper)
    }

    /// Adds the load of `right` to the shard that has absorbed it, and discards the key samples of both.
    public mutating func merge(_ shard: ShardID, with right: ShardID) {
        guard let other = indexes[right] else { return }
        let taken = slots[other]
        remove(other)
        guard let index = position(of: shard, taken.group) else { return }
        slots[index].merge(taken)
        keys.forget(slots[index].shard)
    }

    /// Records that `group` has taken the shard over from another group, and serves it from now on.
    public mutating func didAcquire(_ shard: ShardID, to group: GroupID, now: Instant) {
        guard indexes[shard] == nil, slots.count < Self.countedShardsMax else { return }
        var slot = ShardCounters(shard: shard, group: group)
        slot.since = now
        _ = add(slot)
    }

    /// Removes the shard's load from `group`, which has handed the shard over to another group.
    public mutating func didHandOver(_ shard: ShardID, from group: GroupID) {
        guard let position = indexes[shard], slots[position].group == group else { return }
        if let index = groups.firstIndex(where: { $0.group == group }) {
            groups[index].reads.subtract(slots[position].reads)
            groups[index].writes.subtract(slots[position].writes)
        }
        let heat = slots[position].heat
        if !heat.shard.heat.isZero { departed.append(heat) }
        remove(position)
    }

    private mutating func remove(_ index: Int) {
        keys.forget(slots[index].shard)
        indexes[slots[index].shard] = nil
        dropCachedIndex(of: slots[index].shard)
        let last = slots.removeLast()
        dropCachedIndex(of: last.shard)
        guard index < slots.count else { return }
        slots[index] = last
        indexes[last.shard] = index
    }

    // MARK: Reporting

    /// Builds the load report, about once a second. `totals` lists the groups led here, in order of their ids. `held` finds a
    /// shard in such a group, or returns nil if it is gone.
    public mutating func report(
        _ totals: [GroupTotals], now: Instant,
        held: (GroupID, ShardID) -> OwnedShard?
    ) -> LoadReport {
        recordTotals(totals)
        let measured = Set(totals.lazy.filter(\.isMeasured).map(\.group))
        for index in slots.indices where !slots[index].isMeasured {
            slots[index].isMeasured = measured.contains(slots[index].group)
        }
        var heat: [TimedHeat] = []
        if window.isOver(at: now) {
            heat = TimedHeat.costliest(
                of: departed + slots.map(\.heat).filter { !$0.shard.heat.isZero })
            turn(now)
        }
        var busy: [(index: Int, owned: OwnedShard)] = []
        for position in busiest(now) {
            if let owned = held(slots[position].group, slots[position].shard) {
                busy.append((position, owned))
            }
        }
        keys.evaluate(busy.map(\.owned), in: window, now: now)
        let joiningOwners = slots.filter { $0.since != nil }
        // For look-up only.
        var groupRates: [GroupID: CostRates] = [:]
        for slot in slots { groupRates[slot.group, default: CostRates()].add(costRates(slot, now)) }
        var report = LoadReport(
            groups: groups.map {
                load($0, groupRates[$0.group] ?? CostRates(), joiningOwners, now)
            },
            shards: busy.map { load($0.index, $0.owned, now) }, heat: heat.map(\.shard))
        var timings = LoadTimings()
        timings.groups = groups.map { UInt32(clamping: groupRates[$0.group]?.timed ?? 0) }
        timings.shards = busy.map { UInt32(clamping: costRates(slots[$0.index], now).timed) }
        timings.heat = heat.map(\.timed)
        report.timings = timings
        return report
    }

    /// The load of a group, including the earlier load of shards that it has just taken over.
    private func load(
        _ group: GroupSlot, _ rates: CostRates, _ joiningOwners: [ShardCounters], _ now: Instant
    )
        -> GroupLoad
    {
        var (reads, writes) = (window.rate(group.reads, now), window.rate(group.writes, now))
        for slot in joiningOwners where slot.group == group.group {
            reads += missing(slot.reads, slot.since, now)
            writes += missing(slot.writes, slot.since, now)
        }
        return GroupLoad(
            group: group.group, reads: UInt32(clamping: reads), writes: UInt32(clamping: writes),
            cost: rates.cost(reads: reads, writes: writes))
    }

    private func costRates(_ slot: ShardCounters, _ now: Instant) -> CostRates {
        slot.rates(in: window, now: now)
    }

    /// Returns the value by which shards are ranked for the report: the leader's CPU cost. It is 0 for a shard that
    /// is left out.
    private func rank(_ slot: ShardCounters, _ now: Instant) -> UInt64 {
        let reads = window.rate(slot.reads, since: slot.since, now)
        let writes = window.rate(slot.writes, since: slot.since, now)
        let cost = costRates(slot, now).cost(reads: reads, writes: writes).leader
        return reads + writes > 0 || cost >= Self.rareCostMin ? UInt64(max(1, cost)) : 0
    }

    /// Returns the rate per second to add to a group's rate for a shard that was taken over at `since`, so that the
    /// shard counts as if it had had its present rate for the whole window.
    private func missing(_ tally: WindowCounter, _ since: Instant?, _ now: Instant) -> UInt64 {
        let (whole, counted) = (window.rate(tally, since: since, now), window.rate(tally, now))
        return whole - min(counted, whole)
    }

    /// Updates each group's counters from its cumulative totals, and forgets groups that are no longer led here.
    private mutating func recordTotals(_ totals: [GroupTotals]) {
        var known = groups[...]
        groups = totals.map { group in
            while let first = known.first, first.group < group.group { known.removeFirst() }
            guard var slot = known.first, slot.group == group.group else {
                return GroupSlot(
                    group: group.group, reads: WindowCounter(total: group.reads),
                    writes: WindowCounter(total: group.writes))
            }
            slot.reads.raise(to: group.reads)
            slot.writes.raise(to: group.writes)
            return slot
        }
    }

    /// Starts a new window: forgets idle shards, and selects the busiest shards for key sampling.
    private mutating func turn(_ now: Instant) {
        window.turn(at: now)
        departed = []
        for index in groups.indices {
            groups[index].reads.turn()
            groups[index].writes.turn()
        }
        // From the end on: what takes a removed slot's place has been seen.
        for index in slots.indices.reversed() {
            slots[index].turn()
            // It was counted in all of the window before.
            if let since = slots[index].since, now - since >= window.previousLength {
                slots[index].since = nil
            }
            if slots[index].isIdle { remove(index) }
        }
        let sampled = busiest(now).map { slots[$0].shard }
        keys.turn(keeping: sampled)
    }

    /// The slot indexes of the highest ranking shards, in order. Ties are broken by shard id.
    private func busiest(_ now: Instant) -> [Int] {
        var top: [(rank: UInt64, index: Int)] = []
        for index in slots.indices {
            let rank = rank(slots[index], now)
            func precedes(_ other: (rank: UInt64, index: Int)) -> Bool {
                rank == other.rank
                    ? slots[index].shard < slots[other.index].shard
                    : rank > other.rank
            }
            guard rank > 0 else { continue }
            if top.count == Self.sampledShardsMax {
                guard let least = top.last, precedes(least) else { continue }
                top.removeLast()
            }
            let position = top.firstIndex(where: precedes) ?? top.count
            top.insert((rank, index), at: position)
        }
        return top.map(\.index)
    }

    private func load(_ index: Int, _ owned: OwnedShard, _ now: Instant) -> ShardLoad {
        let slot = slots[index]
        let figures = keys.figures(of: owned.shard)
        let reads = window.rate(slot.reads, since: slot.since, now)
        let writes = window.rate(slot.writes, since: slot.since, now)
        return ShardLoad(
            shard: slot.shard, epoch: owned.shard.epoch,
            reads: UInt32(clamping: reads), writes: UInt32(clamping: writes),
            median: figures.median,
            hottest: figures.hottest, hottestPercent: figures.hottestPercent,
            spread: figures.spread, cost: costRates(slot, now).cost(reads: reads, writes: writes))
    }
}
