import KVBase

/// Decides when to read ahead and on how many threads, from recent lookup latency rather than knowledge of the disk.
struct ReadAheadPolicy {
    /// A lookup that takes longer than this has queued behind too many others, so the number of threads is halved.
    static let lookUpMax = Nanoseconds.milliseconds(20)
    /// Lookups that are quicker than this cost less than handing them to another thread.
    static let lookUpMin = Nanoseconds.microseconds(3)
    /// The approximate CPU time of a look-up that reads a file. Any further time is waiting.
    static let lookUpWork = Nanoseconds.microseconds(20)
    /// The least total expected lookup time per thread for which a helper thread is woken.
    static let shareMin = Nanoseconds.microseconds(200)
    /// The total lookup time that one batch of parallel lookups should contain: `shareMin` for each of 20 threads.
    static let roundWork = shareMin * 20
    /// The lookup time that must accumulate in `credit` for each attempt to collect keys for read-ahead, so that a few
    /// slow lookups cause only a few attempts.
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

    /// Whether the owner thread waits for a lookup that a helper is running. If lookups are quick, the owner repeats
    /// the lookup instead, since the helper may have lost its processor.
    var waitsForHelpers: Bool { average >= Self.shareMin }

    /// The preferred number of keys in one batch of parallel lookups.
    var keyCount: Int { Int(Self.roundWork.count / max(average, Self.lookUpMin).count) }

    mutating func didLookUp(taking time: Nanoseconds) {
        average = Nanoseconds((average.count * (Self.memory - 1) + time.count) / Self.memory)
        credit = min(Self.creditMax, credit + time)
    }

    mutating func didGather() { credit = credit - min(credit, Self.gatheringPrice) }

    /// Returns how many threads, including the owner's, should look up this number of keys. A result below 2 means that
    /// reading ahead does not pay.
    func threads(for keys: Int) -> Int {
        let useful = max(processors, Int(average.count / Self.lookUpWork.count))
        return min(threadsMax, useful, keys, keys * Int(average.count) / Int(Self.shareMin.count))
    }

    /// Adjusts `threadsMax` after a batch of lookups on `threads` threads: it halves the number if a lookup took longer
    /// than `lookUpMax`, and otherwise allows one more. A disk that does one thing at a time gains nothing from more
    /// threads, and the owner waits behind all lookups that have begun.
    mutating func didShare(among threads: Int, longestLookUp: Nanoseconds) {
        threadsMax =
            longestLookUp > Self.lookUpMax ? max(2, threads / 2) : max(threadsMax, threads + 1)
    }
}
