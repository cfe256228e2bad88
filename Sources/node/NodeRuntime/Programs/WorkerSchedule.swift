import KVBase

/// Decides which long programs of a node get a worker thread, which bounds their threads and memory. The others wait.
///
/// Each shard runs one at a time. Of those that can start, the first is that of the user, and then of the flow, that has
/// had the least time. Most programs need little memory, so only a few at a time are *large*: allowed all of the limit.
struct WorkerSchedule {
    struct Request {
        let id: UInt64
        let flow: ProgramFlow
        var isLarge: Bool
    }

    static let threadsMax = 8
    /// One user leaves threads for the others.
    static let userThreadsMax = 6

    var largeMax = 1
    private var waiting: [Request] = []
    private var running: [Request] = []
    /// The time that users and flows have had since they last had no request.
    private var userTimes: [UInt64: Nanoseconds] = [:]
    private var flowTimes: [ProgramFlow: Nanoseconds] = [:]

    /// Queues a request. A newcomer starts level with the least served, so that it neither waits for them nor starves
    /// them.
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
        let next = waiting.indices.filter { canStart(waiting[$0]) }.min {
            served(waiting[$0].flow) < served(waiting[$1].flow)
        }
        guard let next else { return nil }
        running.append(waiting.remove(at: next))
        return running.last!.id
    }

    /// Makes a running request large, if there is room.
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
    }

    private var hasRoomForLarge: Bool { running.count(where: \.isLarge) < largeMax }

    private func canStart(_ request: Request) -> Bool {
        !running.contains { $0.flow.shard == request.flow.shard }
            && running.count { $0.flow.user == request.flow.user } < Self.userThreadsMax
            && (!request.isLarge || hasRoomForLarge)
    }

    private func served(_ flow: ProgramFlow) -> (Nanoseconds, Nanoseconds) {
        (userTimes[flow.user]!, flowTimes[flow]!)
    }
}
