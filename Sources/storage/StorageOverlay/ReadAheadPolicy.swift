import KVBase

/// Decides when to read ahead and on how many threads, from recent lookup latency rather than knowledge of the disk.
struct ReadAheadPolicy {
    /// A lookup that takes longer than this has queued behind too many others, so the number of threads is halved.
    static let lookUpMax = Nanoseconds.milliseconds(20)
    /// Lookups that are quicker than this cost less than handing them to another thread.
    static let lookUpMin = Nanoseconds.microseconds(3)
    /// The approximate CPU time of a look-up that reads a file. Any further time is waiting.
    static let lookUpWork = Nanoseconds.microseconds(20)
    /// The least expected lookup time for which a helper thread is woken.
    static let shareMin = Nanoseconds.microseconds(200)
    /// The total lookup time that a round should contain: a share for each of 20 threads.
    static let roundWork = shareMin * 20
    /// The lookup time that must accumulate for each attempt to collect keys, so that a few slow lookups cause only
    /// few.
    static let gatheringPrice = Nanoseconds.microseconds(200)
    static let creditMax = Nanoseconds.milliseconds(10)
    /// The approximate number of look-ups that make up `average`.
    private static let memory: UInt64 = 64

    private let processors: Int
    private var average = Nanoseconds.zero
    private var credit = Nanoseconds.zero
    /// The most threads to use: one more than the disk is known to keep up with.
    private var threadsMax = 2

    init(processors: Int) { self.processors = processors }

    var isWanted: Bool { average >= Self.lookUpMin && credit >= Self.gatheringPrice }

    /// Whether the owner waits for a helper's running lookup. If lookups are quick it repeats it
    /// instead, since the helper may have lost its processor.
    var waitsForHelpers: Bool { average >= Self.shareMin }

    /// The preferred number of keys in a round.
    var keyCount: Int { Int(Self.roundWork.count / max(average, Self.lookUpMin).count) }

    mutating func didLookUp(taking time: Nanoseconds) {
        average = Nanoseconds((average.count * (Self.memory - 1) + time.count) / Self.memory)
        credit = min(Self.creditMax, credit + time)
    }

    mutating func didGather() { credit = credit - min(credit, Self.gatheringPrice) }

    /// Returns the number of threads, including the owner's. Below 2, reading ahead does not pay.
    func threads(for keys: Int) -> Int {
        let useful = max(processors, Int(average.count / Self.lookUpWork.count))
        return min(threadsMax, useful, keys, keys * Int(average.count) / Int(Self.shareMin.count))
    }

    /// Adjusts the number of threads after a round. A disk that does one thing at a time gains
    /// nothing from more threads, and the owner waits behind all lookups that have begun.
    mutating func didShare(among threads: Int, longestLookUp: Nanoseconds) {
        threadsMax =
            longestLookUp > Self.lookUpMax ? max(2, threads / 2) : max(threadsMax, threads + 1)
    }
}
