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

    /// The memory allowed to a program that is not large, in bytes.
    static let smallBytes = 32 << 20

    /// The memory that all running programs may reserve, in bytes.
    var bytesMax = Int.max
    /// The memory allowed to a large program, in bytes.
    var largeBytes = Self.smallBytes
    private var waiting: [Request] = []
    private var running: [Request] = []
    /// The users that have a request, and for each of them the shards of its requests.
    private var users = ServiceOrder<UInt64>()
    private var shards: [UInt64: ServiceOrder<ShardID>] = [:]

    /// The bytes to reserve for a program that is allowed `byteCount`. Its replies count only once in that, but they are
    /// copied out of a script's memory, and again when they are cut into pieces.
    static func reservation(for byteCount: Int) -> Int {
        byteCount + min(byteCount, NodeMemory.transferBytesMax)
    }

    /// The bytes that one large and one small program reserve.
    var keptBytesMin: Int { reservation(isLarge: true) + reservation(isLarge: false) }

    /// The bytes that the rest of the node must leave to programs.
    var keptBytes: Int { max(keptBytesMin, reservedBytes) }

    mutating func add(_ request: Request) {
        users.insert(request.flow.user)
        shards[request.flow.user, default: ServiceOrder()].insert(request.flow.shard)
        waiting.append(request)
    }

    /// Starts the next request and returns its ID; nil if none can start.
    mutating func grant() -> UInt64? {
        guard running.count < Self.threadsMax else { return nil }
        let admits = (small: admitsSmall, large: admitsLarge(replacing: 0))
        let ready = waiting.filter { ($0.isLarge ? admits.large : admits.small) && canStart($0) }
        guard let user = users.serveFirst(of: ready.map(\.flow.user)) else { return nil }
        let own = ready.filter { $0.flow.user == user }
        let shard = shards[user]!.serveFirst(of: own.map(\.flow.shard))
        let next = own.first { $0.flow.shard == shard }!
        waiting.removeAll { $0.id == next.id }
        running.append(next)
        return next.id
    }

    /// Allows the running request `id` the full memory limit. Returns false if the memory is lacking, or the request is
    /// not running.
    mutating func enlarge(_ id: UInt64) -> Bool {
        guard let index = running.firstIndex(where: { $0.id == id }) else { return false }
        guard running[index].isLarge || admitsLarge(replacing: 1) else { return false }
        running[index].isLarge = true
        return true
    }

    func isLarge(_ id: UInt64) -> Bool { running.contains { $0.id == id && $0.isLarge } }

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

    private func reservation(isLarge: Bool) -> Int {
        Self.reservation(for: isLarge ? largeBytes : min(largeBytes, Self.smallBytes))
    }

    private var reservedBytes: Int { running.reduce(0) { $0 + reservation(isLarge: $1.isLarge) } }

    /// Whether another small program fits. Beyond the first, they leave the memory that a waiting large one needs, which
    /// they could otherwise starve.
    private var admitsSmall: Bool {
        let yields =
            !running.isEmpty && !running.contains(where: \.isLarge)
            && waiting.contains(where: \.isLarge)
        let kept = yields ? reservation(isLarge: true) : 0
        return reservedBytes + reservation(isLarge: false) + kept <= bytesMax
    }

    /// Whether another large program fits in place of `replaced` small ones, and leaves the memory for a small one.
    private func admitsLarge(replacing replaced: Int) -> Bool {
        let largeCount = running.count(where: \.isLarge)
        let smallCount = max(1, running.count - largeCount - replaced)
        return (largeCount + 1) * reservation(isLarge: true)
            + smallCount * reservation(isLarge: false) <= bytesMax
    }

    private func canStart(_ request: Request) -> Bool {
        !running.contains { $0.flow.shard == request.flow.shard }
            && running.count { $0.flow.user == request.flow.user } < Self.userThreadsMax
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
