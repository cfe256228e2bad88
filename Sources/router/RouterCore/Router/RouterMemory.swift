import KVBase
import SecurityCore

/// A router's one memory budget (docs/internals/memory.md#router). It covers what each session holds, and the replies
/// that are being fetched in pieces.
///
/// Counting each change would slow down every command. So the budget has the last measurement, and `growth` bounds
/// what has been added since. The sessions are measured again whenever that leaves a decision in doubt.
final class RouterMemory {
    /// The largest budget of a router without a memory limit of its own. It holds three of the largest transactions,
    /// each of which counts twice, or five of the largest replies.
    static let sharedBytesMax = 1 << 30
    /// A value of up to this many bytes is always admitted, so that small requests go on while the budget is used up.
    private static let smallBytes = 64 << 10
    /// The least growth between two measurements other than the periodic ones, and so how far the budget can be
    /// exceeded unnoticed.
    private static let growthBytesMin = 1 << 20

    /// Set by the router, as soon as it is initialized.
    unowned var router: Router!
    // Neither is accessed during a call to a session.
    @exclusivity(unchecked) private var budget: MemoryBudget<UserKey>
    @exclusivity(unchecked) private var growth = 0
    /// The largest amount that was refused since the last `enforce`.
    @exclusivity(unchecked) private var refusedBytes = 0

    init(bytesMax: Int) { budget = MemoryBudget(bytesMax: bytesMax) }

    var bytesMax: Int { budget.bytesMax }

    /// The error for a request whose reply does not fit at present.
    var exhausted: DatabaseError {
        DatabaseError(
            .overloaded,
            "the commands and unread replies of all clients exceed the router's memory budget of"
                + " \(bytesMax >> 20) MiB")
    }

    /// The error for a request that can never fit.
    var tooLarge: DatabaseError {
        DatabaseError(
            .tooLarge,
            "the commands or replies of this client need more than the router's memory budget of"
                + " \(bytesMax >> 20) MiB")
    }

    func exceedsShare(_ user: UserKey) -> Bool { budget.exceedsShare(user) }

    func takeDecline() -> Bool { budget.takeDecline() }

    /// Records that sessions may hold up to `byteCount` more bytes.
    func didGrow(by byteCount: Int) { growth += byteCount }

    /// Returns whether a reply of `byteCount` bytes fits, and counts it if so. After a refusal, the next `enforce`
    /// disconnects stalled clients in its favor.
    func admit(_ byteCount: Int, for user: UserKey) -> Bool {
        if byteCount > Self.smallBytes, !budget.admits(byteCount, for: user, leaving: growth) {
            if growth + byteCount >= Self.growthBytesMin { measure() }
            guard budget.admits(byteCount, for: user, leaving: growth) else {
                refusedBytes = max(refusedBytes, byteCount)
                return false
            }
        }
        growth += byteCount
        return true
    }

    func measure() {
        budget.removeAll()
        growth = 0
        for session in router.clients.all {
            let byteCount = session.measureMemory()
            if byteCount > 0 { budget.add(byteCount, to: session.connection.user) }
        }
        for fetch in router.incoming.started { budget.add(fetch.byteCount, to: fetch.user) }
    }

    /// Disconnects clients while the budget is exceeded, and stalled clients until what was refused would fit. Must not
    /// be called while a command runs.
    func enforce() {
        let isInDoubt = growth > budget.freeBytes && growth >= Self.growthBytesMin
        guard isInDoubt || budget.freeBytes < 0 || refusedBytes > 0 else { return }
        if refusedBytes > 0 {
            disconnect(toFree: exchange(&refusedBytes, with: 0) + bytesMax / 8, among: \.isStalled)
        }
        disconnect(toFree: 0) { _ in true }
    }

    /// Disconnects eligible clients until `wanted` bytes are free, each time one of the user that holds the most.
    private func disconnect(toFree wanted: Int, among isEligible: (ClientSession) -> Bool) {
        measure()
        guard budget.freeBytes < wanted else { return }
        var shares = FairShares<UserKey>()
        // Each user's clients, with the next to go last.
        var held: [UserKey: [(session: ClientSession, bytes: Int)]] = [:]
        let candidates = router.clients.all.filter(isEligible).map { session in
            let bytes = session.measureMemory()
            // A client loses the outcome of its commands in flight, so it must hold much more to go first.
            return (session: session, bytes: bytes, rank: session.isBusy ? bytes / 4 : bytes)
        }
        for (session, bytes, _) in candidates.sorted(by: { $0.rank < $1.rank }) where bytes > 0 {
            shares.add(bytes, to: session.connection.user)
            held[session.connection.user, default: []].append((session, bytes))
        }
        while budget.freeBytes < wanted, let user = shares.largest {
            let (session, bytes) = held[user]!.removeLast()
            shares.add(-bytes, to: user)
            budget.add(-bytes, to: user)
            session.evict(bytes > bytesMax ? tooLarge : exhausted, holding: bytes)
        }
    }
}

/// Notices that a client which holds much memory neither reads its replies nor sends the rest of its input.
struct StallWatch {
    /// A client that holds fewer bytes is not worth disconnecting.
    static let bytesMin = 1 << 20
    /// How long a client must make no progress to be stalled. It exceeds the usual pauses of a garbage collector.
    static let delay = Nanoseconds.seconds(2)

    private var last: (progress: Int, since: Instant)?
    private(set) var isStalled = false

    /// `progress` counts the bytes that the client has transferred. It is nil if the router does not wait for the client.
    mutating func observe(_ progress: Int?, at now: Instant) {
        if progress != last?.progress { last = progress.map { ($0, now) } }
        isStalled = last.map { now - $0.since >= Self.delay } ?? false
    }
}
