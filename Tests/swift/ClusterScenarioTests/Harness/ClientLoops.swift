// Clients that keep sending while a test does something else.

import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

struct Pipeline {
    let commands: [[String]]
    let onSuccess: ([RESPReply]) -> Void
    /// Gets the first error, or nil if the connection closed. Without a handler, either fails the test.
    let onFailure: ((RESPReply?) -> Void)?

    init(
        _ commands: [[String]], onSuccess: @escaping ([RESPReply]) -> Void,
        onFailure: ((RESPReply?) -> Void)? = nil
    ) {
        self.commands = commands
        self.onSuccess = onSuccess
        self.onFailure = onFailure
    }
}

/// Each client has one pipeline in flight at a time. Clients are spread over the routers, and never retry.
final class ClientLoops {
    /// Successful pipelines per client.
    private(set) var successes: [Int]
    private(set) var pendingCount = 0
    private let cluster: TestCluster
    private let pauseMillisMax: Int
    private let next: (_ client: Int) -> Pipeline
    private var connections: [RedisConnection] = []
    private var runningCount = 0
    private var isStopping = false

    init(
        _ cluster: TestCluster, count: Int, pauseMillisMax: Int = 10,
        next: @escaping (_ client: Int) -> Pipeline
    ) {
        self.cluster = cluster
        self.pauseMillisMax = pauseMillisMax
        self.next = next
        successes = Array(repeating: 0, count: count)
        connections = (0..<count).map(connect)
        start()
    }

    func start() {
        precondition(runningCount == 0)
        (isStopping, runningCount) = (false, connections.count)
        connections.indices.forEach(send)
    }

    /// Waits for the pipelines in flight.
    func stop() throws {
        isStopping = true
        try cluster.wait("the clients' last replies") { runningCount == 0 }
    }

    /// Waits until every client has had `count` more successes.
    func waitForProgress(_ count: Int) throws {
        let goals = successes.map { $0 + count }
        try cluster.poll("progress of every client") { zip(successes, goals).allSatisfy(>=) }
    }

    private func connect(_ client: Int) -> RedisConnection {
        cluster.simulation.connect(router: client % cluster.simulation.routers.count)
    }

    private func send(_ client: Int) {
        guard !isStopping else {
            runningCount -= 1
            return
        }
        let pipeline = next(client)
        pendingCount += 1
        connections[client].send(pipeline.commands) { [weak self] in
            self?.receive($0, for: pipeline, client: client)
        }
    }

    private func receive(_ replies: [RESPReply]?, for pipeline: Pipeline, client: Int) {
        pendingCount -= 1
        let error = replies?.first(where: \.isError)
        if let replies, error == nil {
            successes[client] += 1
            pipeline.onSuccess(replies)
        } else if let onFailure = pipeline.onFailure {
            onFailure(error)
        } else {
            cluster.simulation.recorder.fail(
                .service, "client \(client): \(error?.text ?? "connection closed")")
        }
        let pause = Nanoseconds.milliseconds(UInt64(cluster.random(below: pauseMillisMax + 1)))
        cluster.simulation.world.schedule(after: pause) { [weak self] in
            guard let self else { return }
            if replies == nil { connections[client] = connect(client) }
            send(client)
        }
    }
}
