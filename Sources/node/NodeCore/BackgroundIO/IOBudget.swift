import KVBase

/// Divides a disk's bandwidth among the classes of background work. After each step, a class waits for as long as the
/// step's bytes take at its own rate, so a slow move never delays a repair. Rates are in bytes per second.
///
/// Clients are protected by limits on the workers' time (`TimeShare`). Only work that those limits do not bind, or
/// that never ends, has a lower rate beside clients.
public struct IOBudget: Sendable {
    /// How much clients need the node.
    public enum Pressure: Equatable, Sendable {
        case none
        case clients
        /// There are clients, and the workers are limited to `share` thousandths of the time, which is less than all.
        case scarce(share: UInt64)

        /// `timeLimit` is the workers' lowest limit in thousandths. One that recovers, or a generous quota, holds
        /// nothing back.
        public init(hasClients: Bool, timeLimit: UInt64?) {
            guard hasClients else {
                self = .none
                return
            }
            self =
                if let timeLimit, timeLimit < 1_000 { .scarce(share: timeLimit) } else { .clients }
        }

        public var isScarce: Bool { if case .scarce = self { true } else { false } }
    }

    /// The highest `copy.rate`, which stands for no limit.
    public static let unlimited: UInt64 = 16 << 30
    /// The minimum repair rate, which applies even with a lower `copy.rate`.
    static let repairLimitMin: UInt64 = 8 << 20
    /// The maximum rate of copies on the event loop, where clients wait behind each step.
    static let loopRateMax: UInt64 = 16 << 20
    /// The rate that stands for a whole core in work whose time is not measured. That is steps on the event loop, and
    /// backups, whose threads also upload the changes and so must not rest.
    static let ratePerCore: UInt64 = 32 << 20
    /// The maximum rates of scans, in bytes per second: on an idle node, with clients, and for each core of a limit on
    /// the workers' time that a copy shares. Scattered writes keep scans running forever, so even an idle node has a
    /// limit. The last one leaves most of the time to the copy, even if the records are small.
    static let scanRateMax: (idle: UInt64, busy: UInt64, perCore: UInt64) = (
        128 << 20, 16 << 20, 4 << 20
    )
    /// The maximum rate of the expiry sweep, in bytes per second. It is enough for about 20,000 small expired records a
    /// second.
    private static let expiryRateMax: UInt64 = 64 << 20
    /// The throughput of copies from which scrubs slow down.
    private static let movingRateMin: UInt64 = 2 << 20
    /// The minimum time over which throughput is measured: two intervals of `advance`, less a margin for jitter.
    private static let sampleInterval = Nanoseconds.milliseconds(400)
    private static let grantTime = Nanoseconds(1_000_000_000 / IOGrant.perSecond)
    /// How long the rate limit of the other end of a copy stays in effect between its responses.
    private static let peerMemory = Nanoseconds.seconds(2)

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
        var isActive = false
        var peerLimit = IOBudget.unlimited
    }

    public private(set) var copyRate = IOBudget.unlimited
    public private(set) var pressure = Pressure.none
    private var accounts = IOClass.allCases.map { _ in Account() }
    private var sampledAt = Instant.origin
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
        guard limit != copyRate else { return }
        copyRate = limit
        for kind in IOClass.allCases where kind.obeysCopyRate { self[kind] = Account() }
    }

    /// Updates the throughput measurements. Call it every `BackgroundCPU.interval`.
    public mutating func advance(_ pressure: Pressure, now: Instant) {
        self.pressure = pressure
        let elapsed = now - sampledAt
        guard elapsed >= Self.sampleInterval else { return }
        for kind in IOClass.allCases {
            var account = self[kind]
            account.isActive = account.used.bytes > 0 || account.paidAt > now
            account.used.sample(over: elapsed)
            if now - account.paidAt > Self.peerMemory { account.peerLimit = Self.unlimited }
            self[kind] = account
        }
        sampledAt = now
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
    /// that `bytes` take at its rate. `peer` is the other end of a copy.
    public mutating func charge(
        _ kind: IOClass, bytes: Int, peer: PeerLimit?, step: IOStep = .budgeted, now: Instant
    ) {
        self[kind].reservedUntil = .origin
        guard bytes > 0 else { return }
        self[kind].peerLimit = peer?.limit ?? Self.unlimited
        self[kind].used.bytes += UInt64(bytes)
        // The step itself took time, and timers fire late. Longer idle time earns no credit.
        let start = max(self[kind].paidAt, Instant.origin + (now - Instant.origin - Self.grantTime))
        self[kind].paidAt = start + Self.duration(bytes, at: rate(of: kind, step: step))
    }

    /// Counts log entries read for a lagging follower as repair traffic, which slows the classes of lower priority.
    /// These reads neither delay repairs nor need a grant: the follower has to outrun the clients' writes, and a commit
    /// may depend on it.
    public mutating func didCatchUp(bytes: Int) {
        self[.repair].used.bytes += UInt64(bytes)
    }

    // MARK: Decisions

    public func readyAt(_ kind: IOClass) -> Instant {
        max(self[kind].paidAt, self[kind].reservedUntil)
    }

    /// Returns the current rate of the class `kind`, which is never zero.
    public func rate(of kind: IOClass, step: IOStep = .budgeted) -> UInt64 {
        var limit = limit(of: kind, peerLimit: self[kind].peerLimit)
        // A share of the bandwidth would keep the scrub of a large disk from ending within its period.
        if kind == .scrub { return max(1, limit) }
        if step == .onLoop, pressure != .none { limit = min(limit, Self.loopRateMax) }
        if step == .onLoop || kind == .backup, case .scarce(let share) = pressure {
            limit = min(limit, Self.ratePerCore * share / 1_000)
        }
        var rate = kind.obeysCopyRate ? shareOfCopyRate(for: kind) : Self.unlimited
        if kind == .repair {
            rate = max(rate, Self.repairLimitMin)
        } else if use(of: .repair) >= Self.repairLimitMin {
            // The workers' time and the device are limited even if the rate is not.
            rate = min(rate, use(of: .repair) / 4)
        }
        return max(1, min(limit, rate * kind.discount), rateToKeepUp(kind))
    }

    /// Whether the class `kind` is at work, and is held below its configured limit for clients or for a repair.
    public func isThrottled(_ kind: IOClass) -> Bool {
        let (used, limit) = (use(of: kind), limit(of: kind, peerLimit: self[kind].peerLimit))
        let rate = rate(of: kind)
        return used > 0 && (pressure.isScarce ? used < limit / 2 : rate < limit && used >= rate / 4)
    }

    /// Returns the most bytes to send in one response to a copy's receiver. The size follows this node's own rate
    /// limit, because the receiver learns that limit only from a response.
    public func servedBytesMax(_ kind: IOClass) -> Int {
        IOGrant(rate: limit(of: kind, peerLimit: Self.unlimited)).bytes
    }

    private func limit(of kind: IOClass, peerLimit: UInt64) -> UInt64 {
        switch kind {
        case .repair: max(Self.repairLimitMin, min(copyRate, peerLimit))
        case .move, .backup: min(copyRate, peerLimit)
        case .verify: min(Self.unlimited, copyRate * kind.discount)
        case .scan:
            switch pressure {
            case .none: Self.scanRateMax.idle
            case .scarce(let share) where copyUse > 0: Self.scanRateMax.perCore * share / 1_000
            case .clients, .scarce: Self.scanRateMax.busy
            }
        // Removals are writes on the event loop.
        case .expiry: pressure.isScarce ? Self.expiryRateMax / 4 : Self.expiryRateMax
        case .scrub: copyUse > Self.movingRateMin ? scrubLimit / 4 : scrubLimit
        }
    }

    private var copyUse: UInt64 { use(of: .repair) + use(of: .verify) + use(of: .move) }

    /// Returns the rate, in bytes per second, at which scans find or expiry sweeps remove expiring records twice as
    /// fast as they are written. Returns 0 for other classes.
    private func rateToKeepUp(_ kind: IOClass) -> UInt64 {
        switch kind {
        case .scan: 2 * UInt64(expiringWrites.bytes)
        case .expiry: 2 * UInt64(expiringWrites.cost)
        default: 0
        }
    }

    /// Returns the part of `copy.rate` that is left for `kind`, which is at least an eighth. It subtracts all that
    /// higher-priority classes use, and what each lower-priority class uses up to its eighth.
    private func shareOfCopyRate(for kind: IOClass) -> UInt64 {
        let guaranteed = copyRate / 8
        var taken: UInt64 = 0
        for other in IOClass.allCases where other != kind && other.obeysCopyRate {
            taken +=
                other.rawValue < kind.rawValue ? use(of: other) : min(use(of: other), guaranteed)
        }
        return max(guaranteed, copyRate - min(copyRate, taken))
    }

    private func use(of kind: IOClass) -> UInt64 {
        self[kind].isActive ? self[kind].used.rate / kind.discount : 0
    }

    private static func duration(_ bytes: Int, at rate: UInt64) -> Nanoseconds {
        Nanoseconds(min(UInt64(bytes), unlimited) * 1_000_000_000 / rate)
    }
}
