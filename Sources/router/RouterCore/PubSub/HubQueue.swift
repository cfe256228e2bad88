import KVBase
import PubSubCore
import SecurityCore

/// One request to the pub/sub hub, tracked from its submission until its result arrives.
final class HubCall {
    /// The approximate memory of a call, without its names and message.
    private static let overheadBytes = 512

    let request: HubRequest
    /// The user whose share of `HubQueue` the request counts against.
    let user: String
    /// Whether the request publishes a message from a script or transaction that has committed, or reports the loss of
    /// one.
    let isCommitted: Bool
    let submitted: Instant
    /// The call fails if it is still unsent at this time.
    let deadline: Instant
    let weight: Int
    let completion: (HubResult) -> Void
    /// Whether a hub may have executed the request without responding.
    var isInDoubt = false
    private weak var pipeline: Pipeline?

    init(
        _ request: HubRequest, of pipeline: Pipeline?, user: String, isCommitted: Bool,
        now: Instant, timeout: Nanoseconds,
        completion: @escaping (HubResult) -> Void
    ) {
        self.request = request
        (self.pipeline, self.user, self.isCommitted) = (pipeline, user, isCommitted)
        (submitted, deadline) = (now, now + timeout)
        self.completion = completion
        weight = request.byteCount + Self.overheadBytes
    }

    var isPublication: Bool { request.isPublication }

    /// Whether the call must be dropped because its client has left. A message is published all the same.
    var isObsolete: Bool { !isPublication && (pipeline?.isClosed ?? true) }
}

/// The unsent requests to the pub/sub hub. Each user has a share of the queue and of every batch, so a user's backlog
/// neither fails nor delays the requests of another.
struct HubQueue {
    static let weightMax = 64 << 20
    /// The approximate size in bytes up to which a batch takes publications, and separately other requests. It is
    /// divided equally among the users that have requests. Each request has a fixed overhead, so this also bounds their
    /// number.
    private static let batchWeight = 512 << 10
    /// The approximate size in bytes of a batch after which no further user's requests are added, which keeps a batch
    /// with the largest requests within a frame.
    private static let batchWeightMax = 2 << 20

    /// The queued calls of each user that has any. The first user's calls start the next batch.
    private var lanes: [(user: String, calls: UserCalls)] = []

    var isEmpty: Bool { lanes.isEmpty }
    var nextDeadline: Instant { lanes.reduce(.distantFuture) { min($0, $1.calls.nextDeadline) } }

    private var shares: FairShares<String> {
        lanes.reduce(into: FairShares()) { $0.add($1.calls.weight, to: $1.user) }
    }

    /// Queues a call. Returns false, without queuing it, if the queue is full and the call's user has used up their
    /// share of it.
    mutating func append(_ call: HubCall) -> Bool {
        // The shares are collected only for a full queue.
        guard
            lanes.reduce(call.weight, { $0 + $1.calls.weight }) <= Self.weightMax
                || shares.admits(call.weight, for: call.user, limit: Self.weightMax)
        else { return false }
        appendBeyondLimit(call)
        return true
    }

    /// Queues a call even if the queue is full. The caller must bound the number of such calls.
    mutating func appendBeyondLimit(_ call: HubCall) {
        let index = lane(of: call.user)
        lanes[index].calls.append(call)
    }

    /// Returns calls of the last batch to the front of the queue, so that they are sent again.
    mutating func putBack(_ calls: [HubCall]) {
        var rest = calls[...]
        // A batch has the calls of each user together.
        while let first = rest.first {
            let own = rest.prefix { $0.user == first.user }
            let index = lane(of: first.user)
            lanes[index].calls.putBack(Array(own))
            rest = rest.dropFirst(own.count)
        }
    }

    /// Removes and returns the next batch of calls. Users take turns at
    /// coming first, since the hub may execute only the start of a batch.
    mutating func takeBatch() -> [HubCall] {
        guard !lanes.isEmpty else { return [] }
        let share = max(1, Self.batchWeight / lanes.count)
        var (batch, weight) = ([HubCall](), 0)
        for index in lanes.indices where weight < Self.batchWeightMax {
            let calls = lanes[index].calls.takeBatch(
                weight: share)
            weight += calls.reduce(0) { $0 + $1.weight }
            batch += calls
        }
        lanes.append(lanes.removeFirst())
        lanes.removeAll { $0.calls.isEmpty }
        return batch
    }

    mutating func takeExpired(at time: Instant) -> [HubCall] {
        var expired: [HubCall] = []
        for index in lanes.indices { expired += lanes[index].calls.takeExpired(at: time) }
        lanes.removeAll { $0.calls.isEmpty }
        return expired
    }

    /// Returns the index of the user's entry in `lanes`, adding an entry if there is none. A new entry comes first,
    /// ahead of the users that have a backlog.
    private mutating func lane(of user: String) -> Int {
        if let index = lanes.firstIndex(where: { $0.user == user }) { return index }
        lanes.insert((user, UserCalls()), at: 0)
        return 0
    }
}

/// The unsent hub requests of one user. Publications keep their order. Other requests may overtake publications, since
/// such a request is the only command in flight on its connection.
private struct UserCalls {
    private var publications: [HubCall] = []
    private var others: [HubCall] = []
    private(set) var weight = 0

    var isEmpty: Bool { publications.isEmpty && others.isEmpty }

    var nextDeadline: Instant {
        min(
            publications.first?.deadline ?? .distantFuture, others.first?.deadline ?? .distantFuture
        )
    }

    mutating func append(_ call: HubCall) {
        weight += call.weight
        if call.isPublication { publications.append(call) } else { others.append(call) }
    }

    /// Returns calls of the last batch to the front of this user's queue, so that they are sent again.
    mutating func putBack(_ calls: [HubCall]) {
        weight += calls.reduce(0) { $0 + $1.weight }
        publications.insert(contentsOf: calls.filter(\.isPublication), at: 0)
        others.insert(contentsOf: calls.filter { !$0.isPublication }, at: 0)
    }

    /// Removes and returns the next batch, and drops obsolete calls. The batch is ordered by deadline, so that neither
    /// publications nor other requests starve if the hub executes only the start of each batch.
    mutating func takeBatch(weight batchWeight: Int) -> [HubCall] {
        func count(_ calls: [HubCall]) -> Int {
            var (count, weight) = (0, 0)
            while count < calls.count, weight < batchWeight {
                weight += calls[count].weight
                count += 1
            }
            return count
        }
        for call in others where call.isObsolete { weight -= call.weight }
        others.removeAll(where: \.isObsolete)
        return take(publications: count(publications), others: count(others))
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
