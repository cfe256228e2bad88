import KVBase

/// Decides which of a node's long programs get a worker thread, and so bounds their threads and memory. The others
/// wait.
///
/// Each shard runs one program at a time. The next to start belongs to the user that has had the least time, and among
/// that user's programs to the flow that has had the least. Most programs need little memory, so only a few at a time
/// are *large*, which means that they may use the full memory limit.
struct WorkerSchedule {
    struct Request {
        let id: UInt64
        let flow: ProgramFlow
        var isLarge: Bool
    }

    static let threadsMax = 8
    /// The most worker threads that one user may occupy, so that some are left for other users.
    static let userThreadsMax = 6

    var largeMax = 1
    private var waiting: [Request] = []
    private var running: [Request] = []
    /// The users that have a request, and for each of them the shards of its requests.
    private var users = ServiceOrder<UInt64>()
    private var shards: [UInt64: ServiceOrder<ShardID>] = [:]

    mutating func add(_ request: Request) {
        users.insert(request.flow.user)
        shards[request.flow.user, default: ServiceOrder()].insert(request.flow.shard)
        waiting.append(request)
    }

    /// Starts the next request and returns its ID; nil if none can start.
    mutating func grant() -> UInt64? {
        guard running.count < Self.threadsMax else { return nil }
        let ready = waiting.filter(canStart)
        guard let user = users.serveFirst(of: ready.map(\.flow.user)) else { return nil }
        let own = ready.filter { $0.flow.user == user }
        let shard = shards[user]!.serveFirst(of: own.map(\.flow.shard))
        let next = own.first { $0.flow.shard == shard }!
        waiting.removeAll { $0.id == next.id }
        running.append(next)
        return next.id
    }

    /// Allows the running request `id` the full memory limit. Returns false if `largeMax` requests already have that,
    /// or the request is not running.
    mutating func enlarge(_ id: UInt64) -> Bool {
        guard hasRoomForLarge, let index = running.firstIndex(where: { $0.id == id }) else {
            return false
        }
        running[index].isLarge = true
        return true
    }

    /// Ends a waiting or running request, which has used `time`.
    mutating func remove(_ id: UInt64, of flow: ProgramFlow, after time: Nanoseconds) {
        waiting.removeAll { $0.id == id }
        running.removeAll { $0.id == id }
        func hasRequest(_ matches: (ProgramFlow) -> Bool) -> Bool {
            running.contains { matches($0.flow) } || waiting.contains { matches($0.flow) }
        }
        let (hasUser, hasFlow) = (hasRequest { $0.user == flow.user }, hasRequest { $0 == flow })
        users.charge(time, to: flow.user, remains: hasUser)
        shards[flow.user]?.charge(time, to: flow.shard, remains: hasFlow)
        if !hasUser { shards[flow.user] = nil }
    }

    private var hasRoomForLarge: Bool { running.count(where: \.isLarge) < largeMax }

    private func canStart(_ request: Request) -> Bool {
        !running.contains { $0.flow.shard == request.flow.shard }
            && running.count { $0.flow.user == request.flow.user } < Self.userThreadsMax
            && (!request.isLarge || hasRoomForLarge)
    }
}

/// Orders competitors by the time that they have had. Among equals, the one that was served longest ago goes first, so
/// that a backlog gives no advantage.
private struct ServiceOrder<Key: Hashable & Sendable> {
    private var ranks: [Key: (time: Nanoseconds, turn: UInt64)] = [:]
    private var lastTurn: UInt64 = 0

    private var leastTime: Nanoseconds { ranks.values.lazy.map(\.time).min() ?? .zero }

    /// Adds a competitor unless it is present. It starts with the least time, so that it neither waits for the others
    /// nor starves them.
    mutating func insert(_ key: Key) {
        guard ranks[key] == nil else { return }
        lastTurn += 1
        ranks[key] = (leastTime, lastTurn)
    }

    /// Returns the candidate that goes first, and records its turn. All candidates must have been inserted.
    mutating func serveFirst(of candidates: [Key]) -> Key? {
        guard let first = candidates.min(by: { ranks[$0]! < ranks[$1]! }) else { return nil }
        lastTurn += 1
        ranks[first]!.turn = lastTurn
        return first
    }

    /// Adds `time` to a competitor that `remains`. Otherwise removes it, and adds its time to the least time, or
    /// newcomers could go first forever.
    mutating func charge(_ time: Nanoseconds, to key: Key, remains: Bool) {
        if remains {
            ranks[key]!.time = ranks[key]!.time + time
            return
        }
        ranks[key] = nil
        let floor = leastTime + time
        ranks = ranks.mapValues { (max($0.time, floor), $0.turn) }
    }
}
