import KVBase

/// Decides from recent results whether to serve reads in lanes, and on how many threads. A lane serves the plain reads
/// of one router connection, in parallel with other lanes. Work is measured in request bytes: about 45 per get.
public struct LaneScheduler: Sendable {
    /// The counts of the requests that a read lane answered, or left to the event loop, in one round.
    public struct Yield: Sendable {
        public var answered = 0
        /// The number of requests that the lane examined and left to the loop.
        public var left = 0
        public var leftBytes = 0
        /// The number of groups whose state the lane had to read.
        public var groups = 0

        public init() {}
    }

    /// The fewest request bytes in a turn for which read lanes are used. With fewer, starting a lane costs more than it
    /// saves.
    public static let turnBytesMin = 2 << 10
    /// The most request bytes that a lane handles in one round, which is about half a millisecond of work.
    public static let laneBytesMax = 32 << 10
    /// The fewest request bytes for which a helper thread is woken.
    static let shareBytesMin = 8 << 10
    /// The time saved when a lane serves a request, in units of the time lost when a lane examines a request and leaves
    /// it to the loop.
    static let responseWorth = 3
    /// The number of request bytes whose buffering until the end of the turn costs as much as one request that a lane
    /// leaves to the loop.
    static let copiedBytes = 1 << 10
    /// The cost for a lane to read one group's state, in units of the time lost on a request that it leaves to the
    /// loop.
    static let groupPrice = 24
    /// The net loss that lanes may cause after starting before they are paused again, in units of the time lost on a
    /// request that a lane leaves to the loop.
    static let firstCredit = 128
    static let creditMax = 4_096
    static let rest = Nanoseconds.milliseconds(250)
    /// If the loop waits for helper threads longer than it worked, it uses no helpers for this multiple of the wait,
    /// but at most for `rest`.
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

    /// Records how long the loop worked on lanes and then waited for helper threads. If it waited longer than it
    /// worked, the helpers are not used for a while, because they evidently lack a CPU.
    public mutating func didShare(worked: Nanoseconds, waited: Nanoseconds, at now: Instant) {
        if waited > worked { aloneUntil = now + min(Self.rest, waited * Self.aloneFactor) }
    }
}
