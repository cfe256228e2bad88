import KVBase
import ShardCore

/// Divides a disk's bandwidth among the classes of background work. After each step, a class waits for as long as the
/// step's bytes take at its own rate, so a slow move never delays a repair. Rates are per second. Configured limits are
/// in bytes, whereas the adaptive rate and its minimums are in `CopyCost` (bytes, with a minimum per record).
public struct IOBudget: Sendable {
    /// The highest `copy.rate`, which stands for no limit.
    public static let unlimited: UInt64 = 16 << 30
    /// The minimum repair rate, in `CopyCost` per second. At this rate, 1 GiB of large records is copied in 43 s. With
    /// the 10 s until repair starts, a group of that size is repaired within a minute, however busy its nodes are.
    static let repairFloor: UInt64 = 24 << 20
    /// The minimum repair rate in bytes per second, which applies even with a lower `copy.rate` or small records.
    static let repairLimitMin: UInt64 = 8 << 20
    /// The minimum backup rate, in `CopyCost` per second. It is below the minimum for moves, because backups recur and
    /// no operator waits for them.
    static let backupFloor: UInt64 = 1 << 20
    /// The maximum rates of scans, in bytes per second: on an idle node, with clients, and with clients during a copy.
    /// Even an idle node has a limit, because scattered writes keep scans running forever.
    static let scanRateMax: (idle: UInt64, busy: UInt64, copying: UInt64) = (
        128 << 20, 16 << 20, 4 << 20
    )
    /// The maximum rate of the expiry sweep, in bytes per second. It is enough for about 20,000 small expired records a
    /// second.
    private static let expiryRateMax: UInt64 = 64 << 20
    /// The rate, in bytes per second, at or above which `isThrottled` reports no class of work as throttled.
    private static let fullSpeed: UInt64 = 64 << 20
    /// The adaptive rate from which `yieldsToClients` is false. It is below `unlimited`, because the rate reaches that
    /// value only several adjustments after clients have left.
    private static let unrestricted: UInt64 = 1 << 30
    /// The minimum time between rate adjustments: two intervals of `advance`, less a margin for jitter. A rate change
    /// takes that long to show in the p99 latency.
    private static let adjustInterval = Nanoseconds.milliseconds(400)
    private static let grantTime = Nanoseconds(1_000_000_000 / IOGrant.perSecond)
    /// How long the client latency and rate limit reported by the other end of a copy stay in effect between its
    /// responses.
    private static let peerMemory = Nanoseconds.seconds(2)
    /// After client requests have stayed slow for this long, background work no longer counts as the cause.
    private static let blameTime = Nanoseconds.seconds(30)

    /// A moving average of throughput.
    private struct Meter {
        var bytes: UInt64 = 0
        var rate: UInt64 = 0

        mutating func sample(over time: Nanoseconds) {
            rate = (rate + bytes * 1_000 / time.millisecondsRoundedUp) / 2
            bytes = 0
        }
    }

    private struct Account {
        /// The time until which the class must wait because of the bytes charged so far.
        var paidAt = Instant.origin
        /// The time until which no further grant is given, unless the last grant is charged first. Since it passes, a
        /// grant that is never charged does not block the class.
        var reservedUntil = Instant.origin
        var used = Meter()
        /// The throughput of `used`, measured in `CopyCost` instead of bytes.
        var cost = Meter()
        /// The last step's `CopyCost` as a percentage of its bytes. It predicts the cost of the next step.
        var costPerByte: UInt64 = 100
        var isActive = false
        var peerLimit = IOBudget.unlimited
    }

    public private(set) var load = PeerLoad()
    private var rateLimiter = IORateController()
    private var accounts = IOClass.allCases.map { _ in Account() }
    private var served = Meter()
    private var lastPeer = (strain: UInt32(0), until: Instant.origin)
    private var adjustedAt = Instant.origin
    private var headroomAt = Instant.origin
    private var expiringWrites = SweepWork()
    private let scrubLimit: UInt64

    /// Creates the budget of one disk. `scrubLimit` is the setting `scrub.rate`, in bytes per second.
    public init(scrubLimit: UInt64) { self.scrubLimit = scrubLimit }

    private subscript(kind: IOClass) -> Account {
        get { accounts[kind.rawValue] }
        set { accounts[kind.rawValue] = newValue }
    }

    // MARK: Events

    /// Sets the `copy.rate` limit, in bytes per second. A change resets the classes that obey it, ending their current
    /// waits, which can last minutes at a low rate.
    public mutating func setLimit(_ limit: UInt64) {
        guard limit != load.limit else { return }
        load = PeerLoad(strain: load.strain, limit: limit)
        for kind in IOClass.allCases where kind.obeysCopyRate { self[kind] = Account() }
    }

    /// Updates the throughput measurements and the adaptive rate. Call it every `LatencyWindow.slice`. `strain` is the
    /// clients' p99 latency as a percentage of its acceptable bound.
    public mutating func advance(strain: UInt32, now: Instant) {
        load = PeerLoad(strain: strain, limit: load.limit)
        rateLimiter.observe(strain: max(strain, now < lastPeer.until ? lastPeer.strain : 0))
        let elapsed = now - adjustedAt
        guard elapsed >= Self.adjustInterval else { return }
        for kind in IOClass.allCases {
            var account = self[kind]
            account.isActive = account.used.bytes > 0 || account.paidAt > now
            account.used.sample(over: elapsed)
            account.cost.sample(over: elapsed)
            if now - account.paidAt > Self.peerMemory { account.peerLimit = Self.unlimited }
            self[kind] = account
        }
        served.sample(over: elapsed)
        if rateLimiter.hasHeadroom { headroomAt = now }
        rateLimiter.adjust(used: totalCost(\.rate))
        adjustedAt = now
    }

    public mutating func observe(peerStrain: UInt32, now: Instant) {
        rateLimiter.observe(strain: peerStrain)
        lastPeer = (peerStrain, now + Self.peerMemory)
    }

    /// Records the expiring records that this disk's leaders wrote in the last second, so that the sweep can keep up.
    public mutating func observe(expiringWrites: SweepWork) { self.expiringWrites = expiringWrites }

    /// Returns permission for one step of work of the class `kind`, and delays the class's next grant until this step
    /// is charged or the reservation expires. Returns nil before the class's `readyAt` time.
    public mutating func grant(_ kind: IOClass, now: Instant) -> IOGrant? {
        guard now >= readyAt(kind) else { return nil }
        let rate = rate(of: kind)
        let grant = IOGrant(rate: rate)
        self[kind].reservedUntil = now + min(Self.grantTime, Self.duration(grant.bytes, at: rate))
        return grant
    }

    /// Records background work that was done, with or without a grant, and delays the class's next grant by the time
    /// that `bytes` take at its rate. `peer` is the load of the node at the other end of a copy.
    public mutating func charge(
        _ kind: IOClass, bytes: Int, records: Int = 0, peer: PeerLoad?, now: Instant
    ) {
        if let peer { observe(peerStrain: peer.strain, now: now) }
        self[kind].reservedUntil = .origin
        guard bytes > 0 else { return }
        self[kind].peerLimit = peer?.limit ?? Self.unlimited
        // A record has at least one byte, whatever a peer reports.
        let cost = CopyCost.of(bytes: UInt64(bytes), records: UInt64(clamping: min(records, bytes)))
        self[kind].used.bytes += UInt64(bytes)
        self[kind].cost.bytes += cost
        self[kind].costPerByte = cost * 100 / UInt64(bytes)
        // The step itself took time, and timers fire late. Longer idle time earns no credit.
        let start = max(self[kind].paidAt, Instant.origin + (now - Instant.origin - Self.grantTime))
        self[kind].paidAt = start + Self.duration(bytes, at: rate(of: kind))
    }

    /// Records bytes that this disk read for a copy whose receiver sets the pace. They count for `disturbsClients`, but
    /// delay no class of work, since the same disk often also receives the copy.
    public mutating func didServe(bytes: Int) { served.bytes += UInt64(max(0, bytes)) }

    /// Counts log entries read for a lagging follower as repair traffic, which slows the classes of lower priority.
    /// These reads neither delay repairs nor need a grant: the follower has to outrun the clients' writes, and a commit
    /// may depend on it.
    public mutating func didCatchUp(bytes: Int) {
        self[.repair].used.bytes += UInt64(bytes)
        self[.repair].cost.bytes += UInt64(bytes)
    }

    // MARK: Decisions

    public func readyAt(_ kind: IOClass) -> Instant {
        max(self[kind].paidAt, self[kind].reservedUntil)
    }

    /// Returns the current rate of the class `kind` in bytes per second, assuming that its records are as large as in
    /// its last step. The rate is never zero.
    public func rate(of kind: IOClass) -> UInt64 {
        let limit = limit(of: kind, peerLimit: self[kind].peerLimit)
        // A share of the pace would keep the scrub of a large disk from ending within its period.
        if kind == .scrub { return max(1, bytes(costing: limit, in: kind)) }
        let paced = share(of: adaptiveRate(for: kind), in: \.cost, for: kind) { $0 != .scrub }
        var rate = bytes(costing: paced, in: kind)
        if kind.obeysCopyRate {
            rate = min(rate, share(of: load.limit, in: \.used, for: kind, among: \.obeysCopyRate))
        }
        let repairing = use(\.used, of: .repair)
        if kind == .repair {
            rate = max(rate, bytes(costing: Self.repairFloor, in: kind), Self.repairLimitMin)
        } else if repairing >= Self.repairFloor {
            // Without clients the budget is unlimited, but the device is not.
            rate = min(rate, repairing / 4)
        }
        return max(1, min(limit, rate * kind.discount), rateToKeepUp(kind))
    }

    /// Whether background work is slowed to protect client latency, on this node or at the other end of a copy.
    public var yieldsToClients: Bool { rateLimiter.rate < Self.unrestricted }

    /// Whether client latency or higher-priority work holds the class `kind` below its configured limit. False if the
    /// class uses less than a quarter of its rate, or may run at `fullSpeed`.
    public func isThrottled(_ kind: IOClass) -> Bool {
        let rate = rate(of: kind)
        return self[kind].used.rate >= rate / 4
            && rate < min(Self.fullSpeed, limit(of: kind, peerLimit: self[kind].peerLimit))
    }

    /// Returns the most bytes to send in one response to a copy's receiver. The size follows this node's own rate
    /// limit, because the receiver learns that limit only from a response.
    public func servedBytesMax(_ kind: IOClass) -> Int {
        IOGrant(rate: limit(of: kind, peerLimit: Self.unlimited)).bytes
    }

    /// Whether background I/O may be slowing client requests, in which case their latency must not become the baseline.
    public var disturbsClients: Bool {
        max(totalCost(\.rate), totalCost(\.bytes), served.rate, served.bytes)
            > IORateController.negligible && adjustedAt - headroomAt < Self.blameTime
    }

    /// Returns the rate that client latency currently allows for the class `kind`, in `CopyCost` per second, before the
    /// use of other classes is subtracted.
    private func adaptiveRate(for kind: IOClass) -> UInt64 {
        let moderate = IORateController.moderate
        if kind == .backup { return max(rateLimiter.rate, moderate) - moderate + Self.backupFloor }
        // Routine work is part of the baseline, so slowing it further would not relieve the strain.
        return kind.isRoutine ? max(rateLimiter.rate, moderate) : rateLimiter.rate
    }

    /// Converts a `CopyCost` to bytes, using the cost per byte of the last step of the class `kind`. Without clients,
    /// the minimum cost per record is ignored, and `cost` is returned unchanged.
    private func bytes(costing cost: UInt64, in kind: IOClass) -> UInt64 {
        rateLimiter.rate == Self.unlimited ? cost : cost * 100 / self[kind].costPerByte
    }

    private func limit(of kind: IOClass, peerLimit: UInt64) -> UInt64 {
        switch kind {
        case .repair: max(Self.repairLimitMin, min(load.limit, peerLimit))
        case .move, .backup: min(load.limit, peerLimit)
        case .verify: min(Self.unlimited, load.limit * kind.discount)
        case .scan where load.strain == 0: Self.scanRateMax.idle
        case .scan:
            totalCost(\.rate) > IORateController.negligible
                ? Self.scanRateMax.copying : Self.scanRateMax.busy
        case .expiry: load.isStrained ? Self.expiryRateMax / 4 : Self.expiryRateMax
        case .scrub: load.isStrained || isMovingData ? scrubLimit / 4 : scrubLimit
        }
    }

    private var isMovingData: Bool {
        use(\.cost, of: .repair) + use(\.cost, of: .verify) + use(\.cost, of: .move)
            > IORateController.negligible
    }

    /// Returns the rate, in bytes per second, at which scans find or expiry sweeps remove expiring records twice as
    /// fast as they are written. Returns 0 for other classes.
    private func rateToKeepUp(_ kind: IOClass) -> UInt64 {
        switch kind {
        case .scan: 2 * UInt64(expiringWrites.bytes)
        case .expiry: 2 * UInt64(expiringWrites.cost)
        default: 0
        }
    }

    /// Returns the part of the rate `whole` that is left for `kind`. Among the classes that `competes` selects, it
    /// subtracts all that higher-priority classes use, and what each lower-priority class uses up to an eighth of
    /// `whole`. The result is never less than an eighth of `whole`.
    private func share(
        of whole: UInt64, in meter: (Account) -> Meter, for kind: IOClass,
        among competes: (IOClass) -> Bool
    ) -> UInt64 {
        let guaranteed = whole / 8
        var taken: UInt64 = 0
        for other in IOClass.allCases where other != kind && competes(other) {
            let used = use(meter, of: other)
            taken += other.rawValue < kind.rawValue ? used : min(used, guaranteed)
        }
        return max(guaranteed, whole - min(whole, taken))
    }

    private func use(_ meter: (Account) -> Meter, of kind: IOClass) -> UInt64 {
        self[kind].isActive ? meter(self[kind]).rate / kind.discount : 0
    }

    private func totalCost(_ figure: (Meter) -> UInt64) -> UInt64 {
        var sum: UInt64 = 0
        for kind in IOClass.allCases where !kind.isRoutine {
            sum += figure(self[kind].cost) / kind.discount
        }
        return sum
    }

    private static func duration(_ bytes: Int, at rate: UInt64) -> Nanoseconds {
        Nanoseconds(min(UInt64(bytes), unlimited) * 1_000_000_000 / rate)
    }
}
