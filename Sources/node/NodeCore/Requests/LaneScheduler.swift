import KVBase

/// Decides from recent results whether to serve reads in parallel lanes, and on how many threads. Work is measured in
/// request bytes: about 45 per get.
public struct LaneScheduler: Sendable {
    /// What a lane has done in a round.
    public struct Yield: Sendable {
        public var answered = 0
        /// The number of requests that the lane examined and left to the loop.
        public var left = 0
        public var leftBytes = 0
        /// The number of groups whose state the lane had to read.
        public var groups = 0

        public init() {}
    }

    /// With fewer request bytes in a turn, starting a lane costs more than it saves.
    public static let turnBytesMin = 2 << 10
    /// The most request bytes that a lane handles in one round, which is about half a millisecond of work.
    public static let laneBytesMax = 32 << 10
    /// The least work for which a thread is woken.
    static let shareBytesMin = 8 << 10
    /// A request that a lane serves saves as much time as skipping this many requests costs.
    static let responseWorth = 3
    /// Keeping this many bytes until the end of the turn costs as much as skipping one request.
    static let copiedBytes = 1 << 10
    /// Reading a group's state costs as much as skipping this many requests.
    static let groupPrice = 24
    /// The net loss, in skipped requests, that lanes may cause after starting before they are paused again.
    static let firstCredit = 128
    static let creditMax = 4_096
    static let rest = Nanoseconds.milliseconds(250)
    /// After waiting for a helper in vain, the loop works alone for this multiple of the wait, but at most for `rest`.
    static let aloneFactor: UInt64 = 20

    private let threadsMax: Int
    private let turnBytesMin: Int
    /// The request bytes of this turn, and of the last one that had requests.
    private var bytes = (present: 0, former: 0)
    private var credit = firstCredit
    private var restsUntil = Instant.origin
    private var aloneUntil = Instant.origin

    /// `threadsMax` includes the loop's thread.
    public init(threadsMax: Int, turnBytesMin: Int = Self.turnBytesMin) {
        self.threadsMax = threadsMax
        self.turnBytesMin = turnBytesMin
    }

    public mutating func didReceive(bytes count: Int) { bytes.present += count }

    public mutating func endTurn() {
        if bytes.present > 0 { bytes = (0, bytes.present) }
    }

    /// Whether lanes should be used for `unread` bytes of requests.
    public func isWanted(unread: Int, at now: Instant) -> Bool {
        max(unread, bytes.former) >= turnBytesMin && now >= restsUntil
    }

    /// How many helper threads to wake for lanes with these unread bytes. The largest lane needs a whole thread in any case.
    public func helpers(for unread: [Int], at now: Instant) -> Int {
        guard now >= aloneUntil else { return 0 }
        let lanes = unread.map { min($0, Self.laneBytesMax) }
        let others = lanes.reduce(0, +) - (lanes.max() ?? 0)
        return max(0, min(threadsMax - 1, lanes.count - 1, others / Self.shareBytesMin))
    }

    public mutating func didSift(_ yield: Yield, at now: Instant) {
        let price = yield.left + yield.leftBytes / Self.copiedBytes + yield.groups * Self.groupPrice
        credit = min(Self.creditMax, credit + Self.responseWorth * yield.answered - price)
        if credit < 0 { (credit, restsUntil) = (Self.firstCredit, now + Self.rest) }
    }

    /// Records how long the loop worked and then waited for helper threads. A longer wait suspends them: they lack a
    /// CPU.
    public mutating func didShare(worked: Nanoseconds, waited: Nanoseconds, at now: Instant) {
        if waited > worked { aloneUntil = now + min(Self.rest, waited * Self.aloneFactor) }
    }
}
