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
    /// The worker time that each user has had, tracked only while the user has a request. `flowTimes` is the same for
    /// each flow.
    private var userTimes: [UInt64: Nanoseconds] = [:]
    private var flowTimes: [ProgramFlow: Nanoseconds] = [:]

    /// Queues a request. A user or flow that had no request starts with the time of the least served one, so that it
    /// neither waits for the others nor starves them.
    mutating func add(_ request: Request) {
        let flow = request.flow
        if userTimes[flow.user] == nil { userTimes[flow.user] = userTimes.values.min() ?? .zero }
        if flowTimes[flow] == nil {
            flowTimes[flow] = flowTimes.filter { $0.key.user == flow.user }.values.min() ?? .zero
        }
        waiting.append(request)
    }

    /// Starts the next request and returns its ID; nil if none can start.
    mutating func grant() -> UInt64? {
        guard running.count < Self.threadsMax else { return nil }
        // Of equal elements, `min` returns the first, which has waited longest.
        let ready = waiting.filter(canStart)
        guard let user = ready.map(\.flow.user).min(by: { userTimes[$0]! < userTimes[$1]! }),
            let next = ready.filter({ $0.flow.user == user })
                .min(by: { flowTimes[$0.flow]! < flowTimes[$1.flow]! })
        else { return nil }
        running.append(waiting.remove(at: waiting.firstIndex { $0.id == next.id }!))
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
        userTimes[flow.user] = hasUser ? userTimes[flow.user]! + time : nil
        flowTimes[flow] = hasFlow ? flowTimes[flow]! + time : nil
        // The time of a user or flow that leaves raises the least time. Otherwise newcomers, which start at the least
        // time, could go first forever.
        if !hasUser, let least = userTimes.values.min() {
            userTimes = userTimes.mapValues { max($0, least + time) }
        }
        guard !hasFlow else { return }
        let siblings = flowTimes.filter { $0.key.user == flow.user }
        guard let least = siblings.values.min() else { return }
        for (other, used) in siblings { flowTimes[other] = max(used, least + time) }
    }

    private var hasRoomForLarge: Bool { running.count(where: \.isLarge) < largeMax }

    private func canStart(_ request: Request) -> Bool {
        !running.contains { $0.flow.shard == request.flow.shard }
            && running.count { $0.flow.user == request.flow.user } < Self.userThreadsMax
            && (!request.isLarge || hasRoomForLarge)
    }
}
