// Counts what a node's groups and shards are asked, and samples the keys.

import KVBase
import ShardCore

/// The load of everything that one node leads. Counting costs some ten nanoseconds (a few hundred when
/// many thousand shards are asked in turn) and, but for one operation in `sampleInterval`
/// on average, no allocation.
///
/// A rate is that of the last ten seconds: what the window that runs has counted, and of the window
/// before the part that still lies within ten seconds, as if it had come evenly. So a rate
/// that jumps is shown in full after 10 s at the earliest, 20 s at the latest. A shard or
/// group that was not counted before starts from zero. Only a shard that another group has handed over is taken
/// to have been asked before as it is since: its load leaves one group and is in the other at once.
///
/// Memory: 184 bytes for each shard asked within 20 s, `countedShardsMax` of them at most; samples of
/// `sampledShardsMax` shards, 2 x `KeyReservoir.samplesMax` keys of up to
/// `ShardLoad.sampledKeyBytesMax` bytes each.
public struct LoadMeter: Sendable {
    public static let window = Nanoseconds.seconds(10)
    /// A rate of less time would say more of those who waited for the hand-over.
    private static let shortest = Nanoseconds.milliseconds(250)
    /// One operation in so many is sampled, at irregular distances, so that no rhythm of the clients
    /// can hide from it.
    static let sampleInterval: UInt64 = 16
    /// Bounds the samples of one large request, so that it does not pass for a hot key.
    private static let weightMax = 4 * sampleInterval
    private static let samplesPerPageMax: UInt64 = 32
    /// A shard with less than one request per second is named only from this cost on, in µs/s.
    private static let rareCostMin: UInt32 = 1_000
    static let sampledShardsMax = LoadReport.shardsMax
    static let countedShardsMax = 65_536
    /// The keys of so many shards are evaluated for one report: those whose turn was longest ago.
    static let figuresPerReport = 8

    /// What was admitted by one group, ever since its replica began.
    public struct GroupTotals: Hashable, Sendable {
        public var group: GroupID
        public var reads: UInt64
        public var writes: UInt64

        public init(group: GroupID, reads: UInt64, writes: UInt64) {
            self.group = group
            self.reads = reads
            self.writes = writes
        }
    }

    /// A counter that only rises, and what it was when the window began.
    private struct Tally: Sendable {
        var total: UInt64 = 0
        var atTurn: UInt64 = 0
        /// Counted in the window before.
        var previous: UInt64 = 0

        /// The totals of groups come with reports: what a shard took along may be ahead of them.
        var current: UInt64 { total - min(atTurn, total) }
        var isIdle: Bool { total == atTurn && previous == 0 }

        mutating func turn() {
            previous = current
            atTurn = total
        }

        /// What another one has counted is its own no more.
        mutating func give(_ other: Tally) {
            atTurn += other.current
            previous -= min(other.previous, previous)
        }

        mutating func take(_ other: Tally) {
            total += other.current
            previous += other.previous
        }

        /// Gives `part` of `whole` away.
        mutating func split(_ part: UInt64, of whole: UInt64) -> Tally {
            let given = Tally(
                total: current.share(part, of: whole), atTurn: 0,
                previous: previous.share(part, of: whole))
            total -= given.total
            previous -= given.previous
            return given
        }
    }

    private struct Slot: Sendable {
        var shard: ShardID
        var group: GroupID
        var reads = Tally()
        var writes = Tally()
        /// Of keys and values.
        var bytesRead = Tally()
        var bytesWritten = Tally()
        /// Of the pages of lists, which `timed` accounts for.
        var bytesListed = Tally()
        /// CPU time, in nanoseconds.
        var timed = Tally()
        /// The place in `samples`; -1 for none.
        var samples = -1
        /// When another group handed it over to this one; nil once that no longer matters.
        var since: Instant?

        var isIdle: Bool { reads.isIdle && writes.isIdle }

        /// Of the window that runs.
        var heat: Heat {
            let counted = NodeTime(
                reads: reads.current, writes: writes.current, bytesRead: bytesRead.current,
                bytesWritten: bytesWritten.current)
            return Heat(
                reads: reads.current, writes: writes.current,
                bytes: bytesRead.current + bytesWritten.current + bytesListed.current,
                time: counted.weight / 1_000 + timed.current / 1_000)
        }

        var timedHeat: TimedHeat {
            (ShardHeat(shard: shard, heat: heat), UInt32(clamping: timed.current / 1_000))
        }

        mutating func turn() {
            reads.turn()
            writes.turn()
            bytesRead.turn()
            bytesWritten.turn()
            bytesListed.turn()
            timed.turn()
        }
    }

    /// `timed`: the timed part of the heat's time.
    private typealias TimedHeat = (shard: ShardHeat, timed: UInt32)

    /// What requests carry and take, per second.
    private struct Payload {
        var bytesRead: UInt64 = 0
        var bytesWritten: UInt64 = 0
        /// In microseconds.
        var timed: UInt64 = 0

        mutating func add(_ other: Payload) {
            bytesRead += other.bytesRead
            bytesWritten += other.bytesWritten
            timed += other.timed
        }

        func cost(reads: UInt64, writes: UInt64) -> LoadCost {
            LoadCost(reads: reads, writes: writes, bytesRead: bytesRead, bytesWritten: bytesWritten)
                + LoadCost(leader: UInt32(clamping: timed), follower: 0)
        }
    }

    private struct GroupSlot: Sendable {
        var group: GroupID
        var reads: Tally
        var writes: Tally
    }

    private var slots: [Slot] = []
    /// What shards took up in the window that runs, before they were handed over.
    private var departed: [TimedHeat] = []
    /// From shard to place in `slots`. Never walked.
    private var places: [ShardID: Int] = [:]
    /// Places of shards asked lately, by the lowest bits of their ids: cheaper than `places`.
    private var recent = [(shard: ShardID, place: Int)](repeating: (.none, 0), count: recentMax)
    private static let recentMax = 512
    /// In order of their ids.
    private var groups: [GroupSlot] = []
    private var samples = [KeySamples?](repeating: nil, count: sampledShardsMax)
    private var freeSamples = Array(0..<sampledShardsMax)
    private var generator: SeededRandom
    private var untilSample: UInt64 = 1
    private var sampleNumber: UInt64 = 0
    private var windowStart: Instant
    private var previousLength = window
    private var reportsCosts = true
    /// The controller remembers them for longer. Repeating them informs its successor.
    private var transactionalTables = RecentTables(retention: .seconds(600))
    /// Samples that were left out because the key is too long.
    public private(set) var keysSkipped: UInt64 = 0

    public init(seed: UInt64, now: Instant) {
        generator = SeededRandom(seed: seed)
        windowStart = now
    }

    // MARK: Counting

    /// Counts one operation on a shard of `group`. `routedKey` is where it falls; `bytes`: that came with it.
    public mutating func count(
        _ owned: OwnedShard, group: GroupID, isWrite: Bool, bytes: Int = 0,
        routedKey: UnsafeRawBufferPointer
    ) {
        guard let place = place(of: owned.shard.id, group) else { return }
        if isWrite {
            slots[place].writes.total += 1
            slots[place].bytesWritten.total &+= UInt64(bytes)
        } else {
            slots[place].reads.total += 1
            slots[place].bytesRead.total &+= UInt64(bytes)
        }
        let weight = 1 + Self.weight(ofBytes: bytes, isWrite: isWrite)
        for _ in 0..<samplesDue(after: weight) { sample(place, routedKey) }
    }

    /// For sampling: the number of small requests that cost as much as this payload.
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

    @inline(__always) private mutating func samplesDue(after weight: UInt64) -> Int {
        var due = 0
        while untilSample <= weight {
            // Evenly from 1 to twice the interval less one: the interval on average.
            untilSample += 1 + generator.below(2 * Self.sampleInterval - 1)
            due += 1
        }
        untilSample -= weight
        return due
    }

    public mutating func count(_ reads: ReadTally, group: GroupID) {
        for run in reads.runs {
            guard let place = place(of: run.shard, group) else { continue }
            slots[place].bytesRead.total &+= UInt64(run.receivedBytes + run.sentBytes)
            slots[place].reads.total += UInt64(run.count)
        }
        for (shard, key) in reads.samples {
            if let place = place(of: shard, group) { key.withUnsafeBytes { sample(place, $0) } }
        }
    }

    /// Notes the tables of a transaction that names several records, and therefore needs them in one group.
    public mutating func noteTables(
        of transaction: Transaction, now: Instant, tableOf: (ShardID) -> TableID?
    ) {
        let watched = transaction.watched.lazy.map { (shard: $0.shard, key: $0.key) }
        let operations =
            transaction.program.map { transaction.operations + [$0] } ?? transaction.operations
        let accessed = operations.lazy.map { (shard: $0.shard, key: $0.key) }
        guard let first = accessed.first ?? watched.first else { return }
        func differs(_ record: (shard: ShardID, key: UnsafeRawBufferPointer)) -> Bool {
            record.shard != first.shard || !record.key.elementsEqual(first.key)
        }
        guard accessed.dropFirst().contains(where: differs) || watched.contains(where: differs)
        else { return }
        var previous = ShardID.none
        func insert(_ shard: ShardID) {
            guard shard != previous, let table = tableOf(shard) else { return }
            previous = shard
            transactionalTables.insert(table, now: now)
        }
        for record in accessed { insert(record.shard) }
        for record in watched { insert(record.shard) }
    }

    /// Counts one page of a list as a read of each of its shards. In a RANGE table it falls on the key
    /// it starts from; in a HASH table it falls on all virtual ranges and says nothing of the keys.
    public mutating func countList(_ parts: [OwnedShard], group: GroupID, from: Bytes) {
        for owned in parts {
            if case .range = owned.partitioning, owned.shard.range.contains(from) {
                from.withUnsafeBytes {
                    count(owned, group: group, isWrite: false, routedKey: $0)
                }
            } else if let place = place(of: owned.shard.id, group) {
                slots[place].reads.total += 1
            }
        }
    }

    /// What an operation that was counted has brought.
    public mutating func add(
        bytes: Int, to owned: OwnedShard, group: GroupID, routedKey: UnsafeRawBufferPointer? = nil
    ) {
        guard let place = place(of: owned.shard.id, group) else { return }
        slots[place].bytesRead.total &+= UInt64(bytes)
        let weight = Self.weight(ofBytes: bytes, isWrite: false)
        guard weight > 0, let routedKey else { return }
        for _ in 0..<samplesDue(after: weight) { sample(place, routedKey) }
    }

    /// The same of a page of a list. In a RANGE table it begins in the first shard and seldom goes further; in a HASH
    /// table all have their part. `key` returns the key of one of the page's records, as a sample.
    public mutating func addList(
        _ parts: [OwnedShard], group: GroupID, records: Int, bytes: Int,
        key: (Int) -> Bytes? = { _ in nil }
    ) {
        guard let first = parts.first else { return }
        let sources = Self.sources(of: parts)
        for owned in sources {
            guard let place = place(of: owned.shard.id, group) else { return }
            slots[place].bytesListed.total &+= UInt64(bytes / sources.count)
        }
        let cost = LoadCost(reads: 0, writes: 0, bytesRead: UInt64(bytes), listed: UInt64(records))
        let weight = min(
            Self.weight(of: cost), UInt64(records) * Self.weightMax,
            Self.samplesPerPageMax * Self.sampleInterval)
        for _ in 0..<samplesDue(after: weight) {
            guard let key = key(Int(generator.below(UInt64(records)))) else { return }
            let routed = key.withUnsafeBytes { first.partitioning.routedKey($0) }
            guard let owned = sources.first(where: { $0.shard.range.contains(routed) }),
                let place = place(of: owned.shard.id, group)
            else { continue }
            routed.withUnsafeBytes { sample(place, $0) }
        }
    }

    private static func sources(of parts: [OwnedShard]) -> ArraySlice<OwnedShard> {
        parts.first?.partitioning == .range ? parts.prefix(1) : parts[...]
    }

    /// Adds the CPU time of a request on one shard, or of a page of a list over `parts`.
    public mutating func add(time: Nanoseconds, to parts: [OwnedShard], group: GroupID) {
        let sources = Self.sources(of: parts)
        for owned in sources {
            guard let place = place(of: owned.shard.id, group) else { return }
            slots[place].timed.total &+= time.count / UInt64(sources.count)
        }
    }

    /// Samples the key of a timed command as often as that of small reads with the same cost.
    public mutating func sample(
        _ routedKey: UnsafeRawBufferPointer, of owned: OwnedShard, group: GroupID, time: Nanoseconds
    ) {
        let cost = LoadCost(leader: UInt32(clamping: time.count / 1_000), follower: 0)
        let weight = min(Self.weight(of: cost), Self.samplesPerPageMax * Self.sampleInterval)
        guard weight > 0, let place = place(of: owned.shard.id, group) else { return }
        for _ in 0..<samplesDue(after: weight) { sample(place, routedKey) }
    }

    private mutating func place(of shard: ShardID, _ group: GroupID) -> Int? {
        let entry = recent[Self.recentPlace(shard)]
        if entry.shard == shard {
            slots[entry.place].group = group
            return entry.place
        }
        if let place = places[shard] {
            slots[place].group = group
            recent[Self.recentPlace(shard)] = (shard, place)
            return place
        }
        guard slots.count < Self.countedShardsMax else { return nil }
        return add(Slot(shard: shard, group: group))
    }

    private static func recentPlace(_ shard: ShardID) -> Int {
        Int(shard.rawValue % UInt32(recentMax))
    }

    /// The shard's slot moves or goes.
    private mutating func forgetPlace(of shard: ShardID) {
        let place = Self.recentPlace(shard)
        if recent[place].shard == shard { recent[place] = (.none, 0) }
    }

    private mutating func add(_ slot: Slot) -> Int {
        places[slot.shard] = slots.count
        slots.append(slot)
        return slots.count - 1
    }

    private mutating func sample(_ place: Int, _ routedKey: UnsafeRawBufferPointer) {
        guard routedKey.count <= ShardLoad.sampledKeyBytesMax else {
            keysSkipped += 1
            return
        }
        guard slots[place].samples >= 0 || takeSamples(for: place) else { return }
        sampleNumber += 1
        samples[slots[place].samples]?.recent.offer(
            routedKey, number: sampleNumber, &generator)
    }

    // MARK: Changes of shards

    /// The shard was cut in two at `key`. Each half takes over the load and the samples that fell on
    /// it; where there are too few samples to tell, half of the load.
    public mutating func split(_ shard: ShardID, at key: Bytes, into right: ShardID) {
        guard let place = places[shard], places[right] == nil,
            slots.count < Self.countedShardsMax
        else { return }
        var upper = Slot(shard: right, group: slots[place].group)
        upper.since = slots[place].since
        var part: (above: UInt64, all: UInt64) = (1, 2)
        let sampled = slots[place].samples
        if sampled >= 0, let known = samples[sampled] {
            let share = known.share(below: key, part: 1, whole: 1)
            if known.count >= KeySamples.samplesMin { part = (share.all - share.below, share.all) }
            let above = samples[sampled]?.split(at: key)
            if let free = freeSamples.popLast() {
                upper.samples = free
                samples[free] = above
            }
        }
        upper.reads = slots[place].reads.split(part.above, of: part.all)
        upper.writes = slots[place].writes.split(part.above, of: part.all)
        upper.bytesRead = slots[place].bytesRead.split(part.above, of: part.all)
        upper.bytesWritten = slots[place].bytesWritten.split(part.above, of: part.all)
        upper.bytesListed = slots[place].bytesListed.split(part.above, of: part.all)
        upper.timed = slots[place].timed.split(part.above, of: part.all)
        _ = add(upper)
    }

    /// The shard took in its right neighbour, and its load with it. Samples start over.
    public mutating func merge(_ shard: ShardID, with right: ShardID) {
        guard let other = places[right] else { return }
        let taken = slots[other]
        remove(other)
        guard let place = place(of: shard, taken.group) else { return }
        slots[place].reads.take(taken.reads)
        slots[place].writes.take(taken.writes)
        slots[place].bytesRead.take(taken.bytesRead)
        slots[place].bytesWritten.take(taken.bytesWritten)
        slots[place].bytesListed.take(taken.bytesListed)
        slots[place].timed.take(taken.timed)
        releaseSamples(of: place)
    }

    /// The group has the shard from another one, and is asked from now on.
    public mutating func come(_ shard: ShardID, to group: GroupID, now: Instant) {
        guard places[shard] == nil, slots.count < Self.countedShardsMax else { return }
        var slot = Slot(shard: shard, group: group)
        slot.since = now
        _ = add(slot)
    }

    /// The group hands the shard over to another one.
    public mutating func leave(_ shard: ShardID, from group: GroupID) {
        guard let place = places[shard], slots[place].group == group else { return }
        if let index = groups.firstIndex(where: { $0.group == group }) {
            groups[index].reads.give(slots[place].reads)
            groups[index].writes.give(slots[place].writes)
        }
        if !slots[place].heat.isNothing { departed.append(slots[place].timedHeat) }
        remove(place)
    }

    private mutating func remove(_ place: Int) {
        releaseSamples(of: place)
        places[slots[place].shard] = nil
        forgetPlace(of: slots[place].shard)
        let last = slots.removeLast()
        forgetPlace(of: last.shard)
        guard place < slots.count else { return }
        slots[place] = last
        places[last.shard] = place
    }

    /// False when as many shards are sampled as may be.
    private mutating func takeSamples(for place: Int) -> Bool {
        guard let free = freeSamples.popLast() else { return false }
        slots[place].samples = free
        samples[free] = KeySamples()
        return true
    }

    private mutating func releaseSamples(of place: Int) {
        let sampled = slots[place].samples
        guard sampled >= 0 else { return }
        slots[place].samples = -1
        samples[sampled] = nil
        freeSamples.append(sampled)
    }

    // MARK: Reporting

    /// The load as of now; about once a second. `totals`: of the groups that are led here, in order
    /// of their ids. `held` finds a shard in a group that is led here, nil when it is not there to be
    /// asked any more. Unless `withCosts`, shards are ranked by requests and costs ignore sizes, as below level 6.
    public mutating func report(
        _ totals: [GroupTotals], withCosts: Bool = true, now: Instant,
        held: (GroupID, ShardID) -> OwnedShard?
    ) -> LoadReport {
        reportsCosts = withCosts
        note(totals)
        var heat: [TimedHeat] = []
        if now - windowStart >= Self.window {
            heat = heatOfWindow()
            turn(now)
        }
        var busy: [(place: Int, owned: OwnedShard)] = []
        for place in busiest(now) {
            if let owned = held(slots[place].group, slots[place].shard) {
                busy.append((place, owned))
            }
        }
        figure(busy, now: now)
        let newcomers = slots.filter { $0.since != nil }
        // For look-up only.
        var payloads: [GroupID: Payload] = [:]
        for slot in slots { payloads[slot.group, default: Payload()].add(payload(slot, now)) }
        var report = LoadReport(
            groups: groups.map { load($0, payloads[$0.group] ?? Payload(), newcomers, now) },
            shards: busy.map { load($0.place, $0.owned, now) }, heat: heat.map(\.shard),
            transactionalTables: transactionalTables.latest(
                LoadReport.transactionalTablesMax, now: now))
        var timings = LoadTimings()
        timings.groups = groups.map { UInt32(clamping: payloads[$0.group]?.timed ?? 0) }
        timings.shards = busy.map { UInt32(clamping: payload(slots[$0.place], now).timed) }
        timings.heat = heat.map(\.timed)
        report.timings = timings
        return report
    }

    /// With what shards that came a moment ago had before.
    private func load(_ group: GroupSlot, _ payload: Payload, _ newcomers: [Slot], _ now: Instant)
        -> GroupLoad
    {
        var (reads, writes) = (rate(group.reads, now), rate(group.writes, now))
        for slot in newcomers where slot.group == group.group {
            reads += missing(slot.reads, slot.since, now)
            writes += missing(slot.writes, slot.since, now)
        }
        return GroupLoad(
            group: group.group, reads: UInt32(clamping: reads), writes: UInt32(clamping: writes),
            cost: payload.cost(reads: reads, writes: writes))
    }

    private func payload(_ slot: Slot, _ now: Instant) -> Payload {
        guard reportsCosts else { return Payload() }
        return Payload(
            bytesRead: rate(slot.bytesRead, since: slot.since, now),
            bytesWritten: rate(slot.bytesWritten, since: slot.since, now),
            timed: rate(slot.timed, since: slot.since, now) / 1_000)
    }

    /// The figure by which shards are ranked; 0 for a shard that is left out.
    private func rank(_ slot: Slot, _ now: Instant) -> UInt64 {
        let reads = rate(slot.reads, since: slot.since, now)
        let writes = rate(slot.writes, since: slot.since, now)
        guard reportsCosts else { return reads + writes }
        let cost = payload(slot, now).cost(reads: reads, writes: writes).leader
        return reads + writes > 0 || cost >= Self.rareCostMin ? UInt64(cost) : 0
    }

    /// What the rate lacks of that of a shard that is counted since then.
    private func missing(_ tally: Tally, _ since: Instant?, _ now: Instant) -> UInt64 {
        let (whole, counted) = (rate(tally, since: since, now), rate(tally, now))
        return whole - min(counted, whole)
    }

    /// What the window that ends has taken up, of the shards that took up most time.
    private func heatOfWindow() -> [TimedHeat] {
        let all = departed + slots.map(\.timedHeat).filter { !$0.shard.heat.isNothing }
        guard all.count > LoadReport.heatMax else { return all }
        // By the magnitude of their time, which takes no sorting: of the least that is named, those that come first.
        func magnitude(_ entry: TimedHeat) -> Int {
            UInt64.bitWidth - entry.shard.heat.time.leadingZeroBitCount
        }
        var counts = [Int](repeating: 0, count: UInt64.bitWidth + 1)
        for shard in all { counts[magnitude(shard)] += 1 }
        var (least, room) = (UInt64.bitWidth, LoadReport.heatMax)
        while counts[least] <= room {
            room -= counts[least]
            least -= 1
        }
        return all.filter { shard in
            let magnitude = magnitude(shard)
            guard magnitude == least else { return magnitude > least }
            room -= 1
            return room >= 0
        }
    }

    /// Groups that are not led here any more are forgotten.
    private mutating func note(_ totals: [GroupTotals]) {
        var known = groups[...]
        groups = totals.map { group in
            while let first = known.first, first.group < group.group { known.removeFirst() }
            guard var slot = known.first, slot.group == group.group else {
                return GroupSlot(
                    group: group.group, reads: Tally(total: group.reads, atTurn: group.reads),
                    writes: Tally(total: group.writes, atTurn: group.writes))
            }
            slot.reads.total = max(slot.reads.total, group.reads)
            slot.writes.total = max(slot.writes.total, group.writes)
            return slot
        }
    }

    /// A new window begins: what nobody asks for any more is forgotten, and keys are sampled of the
    /// shards that were busiest.
    private mutating func turn(_ now: Instant) {
        previousLength = now - windowStart
        windowStart = now
        departed = []
        for place in groups.indices {
            groups[place].reads.turn()
            groups[place].writes.turn()
        }
        // From the end on: what takes a removed slot's place has been seen.
        for place in slots.indices.reversed() {
            slots[place].turn()
            // It was counted in all of the window before.
            if let since = slots[place].since, now - since >= previousLength {
                slots[place].since = nil
            }
            if slots[place].isIdle { remove(place) }
        }
        let busiest = busiest(now)
        var isBusy = [Bool](repeating: false, count: slots.count)
        for place in busiest { isBusy[place] = true }
        for place in slots.indices where !isBusy[place] { releaseSamples(of: place) }
        for place in busiest {
            if slots[place].samples >= 0 {
                samples[slots[place].samples]?.turn()
            } else {
                _ = takeSamples(for: place)
            }
        }
    }

    /// Places of the shards that rank highest, in order. One of equals goes by its id.
    private func busiest(_ now: Instant) -> [Int] {
        var top: [(rank: UInt64, place: Int)] = []
        for place in slots.indices {
            let rank = rank(slots[place], now)
            func precedes(_ other: (rank: UInt64, place: Int)) -> Bool {
                rank == other.rank
                    ? slots[place].shard < slots[other.place].shard
                    : rank > other.rank
            }
            guard rank > 0 else { continue }
            if top.count == Self.sampledShardsMax {
                guard let least = top.last, precedes(least) else { continue }
                top.removeLast()
            }
            let position = top.firstIndex(where: precedes) ?? top.count
            top.insert((rank, place), at: position)
        }
        return top.map(\.place)
    }

    /// Per second. `since`: nothing was counted before, though there was something.
    private func rate(_ tally: Tally, since: Instant? = nil, _ now: Instant) -> UInt64 {
        guard !tally.isIdle else { return 0 }
        let elapsed = now - windowStart
        guard let since else {
            let count = tally.current + tally.previous.share(share(now), of: previousLength.count)
            return Self.perSecond(count, in: max(elapsed, Self.window))
        }
        let age = now - since
        // Of the window before: for how long it was counted, and how much of that lies in the last ten seconds.
        let before = min(age - elapsed, previousLength)
        let part = min(Self.window - elapsed, before)
        let count =
            tally.current
            + (before == .zero ? 0 : tally.previous.share(part.count, of: before.count))
        let length = age < Self.window ? max(age, Self.shortest) : max(elapsed, Self.window)
        return Self.perSecond(count, in: length)
    }

    /// Bytes times nanoseconds can exceed 64 bits.
    private static func perSecond(_ count: UInt64, in time: Nanoseconds) -> UInt64 {
        time.count.dividingFullWidth(count.multipliedFullWidth(by: 1_000_000_000)).quotient
    }

    /// How much of the window before lies in the last ten seconds, of `previousLength`.
    private func share(_ now: Instant) -> UInt64 {
        min(Self.window - (now - windowStart), previousLength).count
    }

    /// Evaluates the samples of those shards whose turn was longest ago.
    private mutating func figure(_ shards: [(place: Int, owned: OwnedShard)], now: Instant) {
        let sampled = shards.compactMap {
            shard -> (age: Nanoseconds, at: Int, owned: OwnedShard)? in
            let at = slots[shard.place].samples
            guard at >= 0, let known = samples[at], known.isWorthFiguring else { return nil }
            return (now - known.figuredAt, at, shard.owned)
        }
        // A stable order: the busiest of equals come first.
        let due = sampled.enumerated().sorted {
            $0.element.age == $1.element.age
                ? $0.offset < $1.offset : $0.element.age > $1.element.age
        }
        let millisecond: UInt64 = 1_000_000
        let part = share(now) / millisecond
        let whole = max(1, previousLength.count / millisecond)
        for (rank, shard) in due.prefix(Self.figuresPerReport) {
            let parts = rank < LoadReport.fineSpreadsMax ? KeySpread.fineParts : KeySpread.parts
            samples[shard.at]?.figure(
                shard.owned, part: part, whole: whole, spreadParts: parts, now: now)
        }
    }

    private func load(_ place: Int, _ owned: OwnedShard, _ now: Instant) -> ShardLoad {
        let slot = slots[place]
        var figures = KeyFigures()
        if slot.samples >= 0, let known = samples[slot.samples], known.epoch == owned.shard.epoch {
            figures = known.figures
        }
        let reads = rate(slot.reads, since: slot.since, now)
        let writes = rate(slot.writes, since: slot.since, now)
        return ShardLoad(
            shard: slot.shard, epoch: owned.shard.epoch,
            reads: UInt32(clamping: reads), writes: UInt32(clamping: writes),
            median: figures.median,
            hottest: figures.hottest, hottestPercent: figures.hottestPercent,
            spread: figures.spread, cost: payload(slot, now).cost(reads: reads, writes: writes))
    }
}
