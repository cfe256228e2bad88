import KVBase
import PubSubCore

/// A request to the hub, from its submission to its result.
final class HubCall {
    /// The approximate memory of a call, without its names and message.
    private static let overheadBytes = 512

    let request: HubRequest
    let submitted: Instant
    /// The call fails if it is still unsent at this time.
    let deadline: Instant
    let weight: Int
    let completion: (HubResult) -> Void
    private weak var pipeline: Pipeline?

    init(
        _ request: HubRequest, of pipeline: Pipeline?, now: Instant, timeout: Nanoseconds,
        completion: @escaping (HubResult) -> Void
    ) {
        self.request = request
        self.pipeline = pipeline
        (submitted, deadline) = (now, now + timeout)
        self.completion = completion
        weight = request.byteCount + Self.overheadBytes
    }

    var isPublication: Bool { if case .publish = request { true } else { false } }

    var changesSubscriptions: Bool {
        switch request {
        case .subscribe, .unsubscribe: true
        case .publish, .listNames, .countSubscribers, .countPatterns: false
        }
    }

    /// Whether the call must be dropped because its client has left. A message is published all the same.
    var isObsolete: Bool { !isPublication && (pipeline?.isClosed ?? true) }
}

/// The unsent requests to the pub/sub hub. Publications keep their order. Other requests may overtake them, since each
/// of those runs alone on its connection.
struct HubQueue {
    static let weightMax = 64 << 20
    /// The approximate bytes of publications, and separately of other requests, after which a batch takes no more of
    /// them. Each request has a fixed overhead, so this also bounds their number.
    private static let batchWeight = 512 << 10

    private var publications: [HubCall] = []
    private var others: [HubCall] = []
    private var weight = 0

    var isEmpty: Bool { publications.isEmpty && others.isEmpty }

    var nextDeadline: Instant {
        min(
            publications.first?.deadline ?? .distantFuture, others.first?.deadline ?? .distantFuture
        )
    }

    /// False if the queue is full.
    mutating func append(_ call: HubCall) -> Bool {
        guard weight + call.weight <= Self.weightMax else { return false }
        weight += call.weight
        if call.isPublication { publications.append(call) } else { others.append(call) }
        return true
    }

    /// Queues calls of the last batch again, because they had no effect.
    mutating func putBack(_ calls: [HubCall]) {
        weight += calls.reduce(0) { $0 + $1.weight }
        publications.insert(contentsOf: calls.filter(\.isPublication), at: 0)
        others.insert(contentsOf: calls.filter { !$0.isPublication }, at: 0)
    }

    /// Removes and returns the next batch, and drops obsolete calls. The batch is ordered by deadline, so that neither
    /// publications nor other requests starve if the hub executes only the start of each batch.
    mutating func takeBatch(withPublications: Bool) -> [HubCall] {
        func count(_ calls: [HubCall]) -> Int {
            var (count, weight) = (0, 0)
            while count < calls.count, weight < Self.batchWeight {
                weight += calls[count].weight
                count += 1
            }
            return count
        }
        for call in others where call.isObsolete { weight -= call.weight }
        others.removeAll(where: \.isObsolete)
        return take(publications: withPublications ? count(publications) : 0, others: count(others))
    }

    mutating func takeExpired(at time: Instant) -> [HubCall] {
        take(
            publications: publications.prefix { $0.deadline <= time }.count,
            others: others.prefix { $0.deadline <= time }.count)
    }

    private mutating func take(publications publicationCount: Int, others otherCount: Int)
        -> [HubCall]
    {
        var taken: [HubCall] = []
        var next = 0
        for call in publications[..<publicationCount] {
            while next < otherCount, others[next].deadline <= call.deadline {
                taken.append(others[next])
                next += 1
            }
            taken.append(call)
        }
        taken += others[next..<otherCount]
        publications.removeFirst(publicationCount)
        others.removeFirst(otherCount)
        weight -= taken.reduce(0) { $0 + $1.weight }
        return taken
    }
}
