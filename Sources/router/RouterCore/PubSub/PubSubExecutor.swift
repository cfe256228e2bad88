import KVBase
import PubSubCore
import RESP
import RedisCommands
import SecurityCore

/// Runs the pub/sub commands of one connection.
final class PubSubExecutor {
    private static let allowedWhileSubscribed: Set = [
        "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe",
        "ping", "quit", "reset",
    ]

    private let router: Router
    private let connection: Connection
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let pushes: PushWriter

    /// Whether the client has subscriptions, according to the last confirmation that it was sent. The loss of the
    /// pub/sub hub does not reset this.
    @exclusivity(unchecked) private(set) var isSubscribed = false

    init(
        _ connection: Connection, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ pushes: PushWriter
    ) {
        router = pipeline.router
        (self.connection, self.transaction, self.pipeline) = (connection, transaction, pipeline)
        self.pushes = pushes
    }

    // MARK: Subscribed mode

    /// Whether the client has subscriptions and uses RESP2. That protocol cannot distinguish replies from pub/sub
    /// messages, so the client may run only commands whose replies look like messages.
    var isRestricted: Bool { isSubscribed && pipeline.version == .two }

    /// Whether a subscribed RESP2 client may run the command. If not, this replies with an error.
    func admits(_ id: CommandID) -> Bool {
        let name = id.definition.spec.name
        if Self.allowedWhileSubscribed.contains(name) { return true }
        pipeline.reply(
            DatabaseError(
                .invalidRequest,
                "Can't execute '\(name)': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT /"
                    + " RESET are allowed in this context"))
        return false
    }

    /// Replies to the PING of a subscribed RESP2 client, with an array that looks like a pub/sub message.
    func pong(_ command: ParsedCommand) {
        pipeline.reply { writer in
            writer.array(count: 2)
            writer.bulk("pong")
            writer.bulk(command.count > 1 ? command[1] : .noBytes)
        }
    }

    /// Ends all of the client's subscriptions, without sending it unsubscribe confirmations.
    func reset() {
        router.subscribers.removeAll(of: pipeline.client)
        isSubscribed = false
    }

    func count(_ kind: SubscriptionKind) -> Int {
        router.subscribers.count(of: pipeline.client, kind)
    }

    // MARK: Publishing

    func publish(_ command: ParsedCommand, isSharded: Bool) {
        invariant(!transaction.isPlanning, "a transaction publishes after its commit")
        // Receivers must find the effects of earlier commands. A publication in flight has waited for them already.
        if !pipeline.replies.ring.isEmpty {
            let last = pipeline.commandID(
                pipeline.replies.ring.head &+ UInt32(pipeline.replies.ring.count - 1))
            guard last == .publish || last == .shardPublish else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
        }
        if let late = pipeline.timeoutError(since: router.hub.outage) {
            return pipeline.reply(late)
        }
        publish(
            Publication(channel: command.bytes(1), message: command.bytes(2), isSharded: isSharded),
            slot: pipeline.openSlot(isSharded ? .shardPublish : .publish), isCommitted: false)
    }

    func publish(_ message: Publication, slot: UInt32, isCommitted: Bool) {
        let destination = pipeline.destination(slot, 0)
        router.publish(message, from: connection, isCommitted: isCommitted) {
            [weak self] result in
            guard let self, pipeline.isWaiting(for: destination) else { return }
            switch result {
            case .success(let count):
                pipeline.complete(destination.slot, as: .other) { $0.integer(Int64(count)) }
            case .failure(let error): pipeline.complete(destination.slot, as: .other, error)
            }
        }
    }

    // MARK: Subscribing

    func subscribe(_ command: ParsedCommand, _ kind: SubscriptionKind) {
        let names = command.names.map(command.bytes)
        ask(.subscribe(client: pipeline.client, kind, names)) { executor, slot, _ in
            executor.confirm(names, kind, isSubscribing: true, slot)
        }
    }

    func unsubscribe(_ command: ParsedCommand, _ kind: SubscriptionKind) {
        let listed = command.names.map(command.bytes)
        guard count(kind) > 0 else {
            return confirm(listed, kind, isSubscribing: false, pipeline.openSlot(.other))
        }
        ask(.unsubscribe(client: pipeline.client, kind, listed)) { executor, slot, _ in
            let names =
                listed.isEmpty
                ? executor.router.subscribers.names(of: executor.pipeline.client, kind) : listed
            executor.confirm(names, kind, isSubscribing: false, slot)
        }
    }

    /// Records that the hub has added or removed the subscriptions to `names`, pushes a confirmation for each to the
    /// client, and finishes `slot`. The command has no other reply.
    private func confirm(
        _ names: [Bytes], _ kind: SubscriptionKind, isSubscribing: Bool, _ slot: UInt32
    ) {
        let prefix =
            switch kind {
            case .channel: ""
            case .pattern: "p"
            case .shardChannel: "s"
            }
        let verb = prefix + (isSubscribing ? "subscribe" : "unsubscribe")
        func remaining() -> Int {
            kind == .shardChannel ? count(.shardChannel) : count(.channel) + count(.pattern)
        }
        // Write the pending messages first, since they arrived before the change.
        pushes.release()
        for name in names {
            if isSubscribing {
                router.subscribers.insert(name, kind, for: pipeline.client)
            } else {
                router.subscribers.remove(name, kind, for: pipeline.client)
            }
            pushes.confirm(verb, name, count: remaining())
        }
        if names.isEmpty { pushes.confirm(verb, nil, count: remaining()) }
        isSubscribed = router.subscribers.contains(pipeline.client)
        pipeline.complete(slot, as: .other) { _ in }
    }

    // MARK: PUBSUB

    func listChannels(_ command: ParsedCommand, _ kind: SubscriptionKind) {
        guard command.count <= 3 else { return pipeline.refuseSubcommand(command) }
        let pattern = command.count == 3 ? command.bytes(2) : Bytes("*".utf8)
        ask(.listNames(kind, pattern: pattern)) { executor, slot, result in
            var names: [Bytes] = []
            if case .names(let all) = result {
                names = all.filter(executor.connection.mayRead(channel:))
            }
            executor.pipeline.complete(slot, as: .other) { writer in
                writer.array(count: names.count)
                for name in names { writer.bulk(name) }
            }
        }
    }

    func countSubscribers(_ command: ParsedCommand, _ kind: SubscriptionKind) {
        let positions = 2..<command.count
        let names = positions.map(command.bytes)
        if let forbidden = names.first(where: { !connection.mayRead(channel: $0) }) {
            return pipeline.refuse(.key(forbidden, .read))
        }
        ask(.countSubscribers(kind, names)) { executor, slot, result in
            let pairs = Array(zip(names, result.counts))
            executor.pipeline.complete(slot, as: .other) { writer in
                writer.array(count: 2 * pairs.count)
                for (name, count) in pairs {
                    writer.bulk(name)
                    writer.integer(Int64(count))
                }
            }
        }
    }

    func countPatterns() {
        ask(.countPatterns) { executor, slot, result in
            executor.pipeline.complete(slot, as: .other) {
                $0.integer(Int64(result.counts.first ?? 0))
            }
        }
    }

    // MARK: Replies

    /// Sends a request to the hub, and runs no other command until it is answered. `then` must finish the reply slot
    /// that it gets. After a failure the client gets the error, and `then` is not called.
    private func ask(
        _ request: HubRequest, then: @escaping (PubSubExecutor, UInt32, HubResult) -> Void
    ) {
        if let late = pipeline.timeoutError(since: router.hub.outage) {
            return pipeline.reply(late)
        }
        pipeline.beginBarrier()
        let destination = pipeline.destination(pipeline.openSlot(.other), 0)
        router.hub.submit(request, of: pipeline, user: connection.userName) { [weak self] result in
            guard let self, pipeline.isWaiting(for: destination) else { return }
            if case .failure(let error) = result {
                return pipeline.complete(destination.slot, as: .other, error)
            }
            then(self, destination.slot, result)
        }
    }
}

extension HubResult {
    var counts: [UInt32] { if case .counts(let counts) = self { counts } else { [] } }
}
