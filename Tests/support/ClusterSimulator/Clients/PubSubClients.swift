import EventLoop
import KVBase
import RESP
import SimulatedHosts

/// A publisher and a subscriber at each router, which reconnect when they are closed. They fail the run if a subscriber
/// gets a message twice or out of order, or misses an acknowledged one without being closed.
public final class PubSubClients {
    /// One connection's messages, which are numbered from zero. It has one in flight at a time.
    private final class Publisher {
        let id: Int
        let connection: RedisConnection
        var sentCount = 0
        var acknowledged: Set<Int> = []

        init(id: Int, connection: RedisConnection) { (self.id, self.connection) = (id, connection) }
    }

    private final class Subscriber {
        let router: Int
        var socket: ClientSocket?
        var parser = ReplyParser()
        /// By publisher, the first message that it is owed; nil until the subscription is confirmed.
        var owed: [Int: Int]?
        var lastReceived: [Int: Int] = [:]

        init(router: Int) { self.router = router }
    }

    private static let channel = "news"
    private static let reconnectDelay = Nanoseconds.milliseconds(100)

    /// Whether a closed subscriber, an error or a wrong number of receivers fails the run.
    public var expectsNoInterruption = false
    public private(set) var acknowledgedCount = 0
    /// The routers of the confirmed subscribers that were closed, in order.
    public private(set) var closures: [Int] = []

    private let world: World
    private let process: SimulatedProcess
    private let routers: [SocketAddress]
    private let recorder: Recorder
    private let usesPrograms: Bool
    private let pause: Nanoseconds
    private var publishers: [Publisher] = []
    private var subscribers: [Subscriber?]
    private var isPublishing = false
    private var runningCount = 0

    /// With `usesPrograms`, scripts and transactions publish too. A failure can lose their messages.
    public init(_ cluster: SimulatedCluster, usesPrograms: Bool, pause: Nanoseconds) {
        (world, recorder, routers) = (
            cluster.world, cluster.recorder, cluster.routers.map(\.address)
        )
        (self.usesPrograms, self.pause) = (usesPrograms, pause)
        subscribers = routers.map { _ in nil }
        process = world.addProcess(name: "pubsub-clients")
        process.start { _ in }
        routers.indices.forEach(subscribe)
    }

    public var areAllSubscribed: Bool { subscribers.allSatisfy { $0?.owed != nil } }

    public func startPublishing() {
        precondition(runningCount == 0)
        (isPublishing, runningCount) = (true, routers.count)
        for router in routers.indices { publish(at: router, as: nil) }
    }

    public func stopPublishing() { isPublishing = false }

    /// After `stopPublishing`, what has yet to happen for every connected subscriber to have all that it is owed.
    public var outstanding: String? {
        guard runningCount == 0 else { return "a publisher has no reply" }
        for case let subscriber? in subscribers {
            for publisher in publishers {
                if let text = gap(subscriber, publisher, before: publisher.sentCount) {
                    return text
                }
            }
        }
        return nil
    }

    // MARK: Publishers

    private func publish(at router: Int, as previous: Publisher?) {
        guard isPublishing else {
            runningCount -= 1
            return
        }
        let publisher: Publisher
        if let previous, !previous.connection.isClosed {
            publisher = previous
        } else {
            let connection = RedisConnection(process: process, address: routers[router])
            publisher = Publisher(id: publishers.count, connection: connection)
            publishers.append(publisher)
        }
        let number = exchange(&publisher.sentCount, with: publisher.sentCount + 1)
        let text = "\(publisher.id) \(number)"
        let plain = ["PUBLISH", Self.channel, text]
        let commands: [[String]] =
            switch usesPrograms ? number % 8 : 0 {
            case 3: [["EVAL", "redis.call('PUBLISH', ARGV[1], ARGV[2])", "0", Self.channel, text]]
            case 6: [["MULTI"], ["INCR", "count"], plain, ["EXEC"]]
            default: [plain]
            }
        publisher.connection.send(commands) { [weak self] replies in
            guard let self else { return }
            let isAcknowledged = replies?.contains(where: \.isError) == false
            if isAcknowledged {
                publisher.acknowledged.insert(number)
                acknowledgedCount += 1
                recorder.count("pubsub.acknowledged")
            } else {
                // A message in doubt may still arrive, so later ones use a connection that has no order with it.
                publisher.connection.close()
            }
            let isMiscounted = commands == [plain] && replies?[0] != .integer(Int64(routers.count))
            if expectsNoInterruption, !isAcknowledged || isMiscounted {
                recorder.fail(.service, "\(commands) got \(replies ?? [])")
            }
            world.schedule(after: isAcknowledged ? pause : Self.reconnectDelay) { [weak self] in
                self?.publish(at: router, as: publisher)
            }
        }
    }

    // MARK: Subscribers

    private func subscribe(at router: Int) {
        let subscriber = Subscriber(router: router)
        subscribers[router] = subscriber
        subscriber.socket = ClientSocket(process: process, address: routers[router]) {
            [weak self, weak subscriber] in
            if let subscriber { self?.receive($0, at: subscriber) }
        } didBreak: { [weak self] in
            self?.didClose(router)
        }
        var bytes = Bytes()
        let words = router % 2 == 0 ? ["SUBSCRIBE", Self.channel] : ["PSUBSCRIBE", "n*"]
        CommandEncoder.append(words.map { Bytes($0.utf8) }, to: &bytes)
        subscriber.socket?.write(bytes)
    }

    private func didClose(_ router: Int) {
        guard let subscriber = subscribers[router].take() else { return }
        subscriber.socket?.close()
        if subscriber.owed != nil {
            closures.append(router)
            recorder.count("pubsub.closed")
        }
        if expectsNoInterruption {
            recorder.fail(.service, "the subscriber at router \(router + 1) was closed")
        }
        world.schedule(after: Self.reconnectDelay) { [weak self] in self?.subscribe(at: router) }
    }

    private func receive(_ bytes: UnsafeRawBufferPointer, at subscriber: Subscriber) {
        subscriber.parser.append(bytes)
        do {
            while let reply = try subscriber.parser.next() {
                guard !reply.isError else { return didClose(subscriber.router) }
                if subscriber.owed == nil {
                    subscriber.owed = Dictionary(
                        uniqueKeysWithValues: publishers.map { ($0.id, $0.sentCount) })
                } else {
                    check(message: reply.elements?.last?.text ?? "", at: subscriber)
                }
            }
        } catch {
            preconditionFailure("the router sent a malformed reply: \(error)")
        }
    }

    private func check(message: String, at subscriber: Subscriber) {
        let fields = message.split(separator: " ").compactMap { Int($0) }
        let (publisher, number) = (publishers[fields[0]], fields[1])
        if let text = gap(subscriber, publisher, before: number) { recorder.fail(.history, text) }
        if let last = subscriber.lastReceived.updateValue(number, forKey: publisher.id),
            last >= number
        {
            recorder.fail(
                .history, "router \(subscriber.router + 1) delivered \(message) after \(last)")
        }
    }

    private func gap(_ subscriber: Subscriber, _ publisher: Publisher, before end: Int) -> String? {
        guard let owed = subscriber.owed else { return nil }
        let start = max(owed[publisher.id] ?? 0, (subscriber.lastReceived[publisher.id] ?? -1) + 1)
        return stride(from: start, to: end, by: 1).first(where: publisher.acknowledged.contains).map
        {
            "the subscriber at router \(subscriber.router + 1) lacks message \($0) of publisher \(publisher.id)"
        }
    }
}
