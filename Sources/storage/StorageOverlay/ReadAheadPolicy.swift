// Decides whether to batch key lookups, and on how many threads.

import KVBase

/// Adapts to recent lookup latency, so it needs no knowledge of the disk or caches.
struct ReadAheadPolicy {
    /// A look-up that takes longer has waited behind too many others.
    static let lookUpMax = Nanoseconds.milliseconds(20)
    /// Quicker ones cost less than to hand them over.
    static let lookUpMin = Nanoseconds.microseconds(3)
    /// About the processor time of one that reads a file. What it takes beyond that, it waits.
    static let lookUpWork = Nanoseconds.microseconds(20)
    /// The least work for which a thread is woken.
    static let shareMin = Nanoseconds.microseconds(200)
    /// Of look-ups, that a round is to have: a share for each of 20 threads.
    static let roundWork = shareMin * 20
    /// Of look-ups, for each time that keys are gathered: a few slow ones do not make all the quick ones pay for that.
    static let gatheringPrice = Nanoseconds.microseconds(200)
    static let creditMax = Nanoseconds.milliseconds(10)
    /// About so many look-ups make up `average`.
    private static let memory: UInt64 = 64

    private let processors: Int
    private var average = Nanoseconds.zero
    private var credit = Nanoseconds.zero
    /// The most threads that the disk is known to keep up with, and one more.
    private var threadsMax = 2

    init(processors: Int) { self.processors = processors }

    var isWanted: Bool { average >= Self.lookUpMin && credit >= Self.gatheringPrice }

    /// Otherwise the owner repeats a look-up that a helper has not ended: that one may have lost its processor.
    var waitsForHelpers: Bool { average >= Self.shareMin }

    /// How many keys make a good round.
    var keyCount: Int { Int(Self.roundWork.count / max(average, Self.lookUpMin).count) }

    mutating func didLookUp(taking time: Nanoseconds) {
        average = Nanoseconds((average.count * (Self.memory - 1) + time.count) / Self.memory)
        credit = min(Self.creditMax, credit + time)
    }

    mutating func didGather() { credit = credit - min(credit, Self.gatheringPrice) }

    /// With the owner's. Below 2 the keys are best looked up as they are needed.
    func threads(for keys: Int) -> Int {
        let useful = max(processors, Int(average.count / Self.lookUpWork.count))
        return min(threadsMax, useful, keys, keys * Int(average.count) / Int(Self.shareMin.count))
    }

    /// A disk that does one thing at a time gains nothing by more threads, and the owner waits behind all that have begun.
    mutating func didShare(among threads: Int, longestLookUp: Nanoseconds) {
        threadsMax =
            longestLookUp > Self.lookUpMax ? max(2, threads / 2) : max(threadsMax, threads + 1)
    }
}
