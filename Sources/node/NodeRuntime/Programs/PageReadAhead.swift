/// Chooses the pages of a collection to fetch beside a missing one: the nearest unfetched numbers in one direction.
struct PageReadAhead {
    enum Direction { case forward, backward }

    /// An exclusive upper bound on page numbers.
    static let numberEnd = 1 << 32
    private static let requestBytesMax = 256 << 10
    /// The least that a request is charged against the read-ahead budget, in bytes. This bounds the requests for page
    /// numbers that do not exist.
    private static let requestBytesMin = 16 << 10
    private static let typicalPageBytes = 1 << 10

    let origin: Int
    let direction: Direction
    private var budget: Int
    /// How many page numbers a backward request covers. It is a guess at what fits, since engines only scan forwards.
    private var span = requestBytesMin / typicalPageBytes
    /// Whether the next request is the first backward one, which is kept small because the size of the pages is
    /// unknown.
    private var isProbing: Bool

    init(from origin: Int, _ direction: Direction, bytes: Int) {
        self.origin = origin
        self.direction = direction
        budget = max(1, bytes)
        isProbing = direction == .backward
        span = max(1, min(span, bytes / Self.typicalPageBytes))
    }

    var requestBytes: Int { min(budget, isProbing ? Self.requestBytesMin : Self.requestBytesMax) }

    /// Returns the page numbers to request next, skipping those already `fetched`. Returns nil once the budget is used
    /// up or no pages remain in this direction.
    func next(skipping fetched: RangeSet<Int>) -> Range<Int>? {
        guard budget > 0 else { return nil }
        let ranges = fetched.ranges
        var (start, end) = (origin, origin)
        switch direction {
        case .forward:
            var index = Self.firstIndex(in: ranges, endingAfter: origin)
            if index < ranges.count, ranges[index].contains(origin) {
                start = ranges[index].upperBound
                index += 1
            }
            end = index < ranges.count ? ranges[index].lowerBound : Self.numberEnd
        case .backward:
            let index = Self.firstIndex(in: ranges, endingAfter: origin - 1)
            if index < ranges.count { end = min(origin, ranges[index].lowerBound) }
            start = max(end - span, index > 0 ? ranges[index - 1].upperBound : 0)
        }
        return start < end ? start..<end : nil
    }

    /// Records that a response of `byteCount` bytes has covered these page numbers.
    mutating func didFetch(_ numbers: Range<Int>, byteCount: Int) {
        budget -= max(byteCount, Self.requestBytesMin)
        isProbing = false
        let fitting = numbers.count * max(0, requestBytes) / max(1, byteCount)
        span = max(1, min(fitting, 8 * span, Self.numberEnd))
    }

    private static func firstIndex(in ranges: RangeSet<Int>.Ranges, endingAfter number: Int) -> Int
    {
        var (low, high) = (0, ranges.count)
        while low < high {
            let middle = (low + high) / 2
            if ranges[middle].upperBound <= number { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
