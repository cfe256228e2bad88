import KVBase
import RESP
import ShardCore

/// Sends a `TransactionPlan` to its group, explains why one cannot be sent, and answers EXEC after a commit.
final class PlanSender {
    private let router: Router
    private let connection: Connection
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let sender: OperationSender

    init(
        _ connection: Connection, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ sender: OperationSender
    ) {
        router = pipeline.router
        (self.connection, self.transaction, self.pipeline) = (connection, transaction, pipeline)
        (self.usage, self.sender) = (usage, sender)
    }

    /// Sends the plan as one atomic operation, or responds with an error if it has an `obstacle`. If `needsOneGroup`,
    /// the shards that the plan uses together are also recorded in the `LinkReporter`.
    func submit(_ plan: TransactionPlan, _ destination: Destination, needsOneGroup: Bool = true) {
        if needsOneGroup {
            router.links.observe(plan, in: router.core.map) { connection.clientDescription }
        }
        if let obstacle = plan.obstacle {
            return pipeline.respond(destination, error(for: obstacle))
        }
        plan.encode().withUnsafeBytes {
            sender.submit(.transact, [], nil, plan.route!, .noBytes, $0, destination)
        }
    }

    private func error(for obstacle: TransactionPlan.Obstacle) -> DatabaseError {
        switch obstacle {
        case .tooLarge: .transactionTooLarge
        case .apart(let first, let second):
            DatabaseError(
                .refused,
                "\(describe(first)) and \(describe(second)) are in different groups, and a"
                    + " transaction cannot span groups. \(remedy(first, second)); or send the commands"
                    + " without MULTI (redis-py: pipeline(transaction=False))")
        case .leaderless(let place): .needsLeader("a transaction with \(describe(place))")
        }
    }

    private func remedy(_ first: TransactionPlan.Place, _ second: TransactionPlan.Place) -> String {
        guard userTableName(of: first) != nil || userTableName(of: second) != nil else {
            return
                "Keys with the same prefix up to the first } stay together, as {cart:7}:a and {cart:7}:b"
        }
        return
            "Keep the data in one group with kvctl table colocate; or, if atomicity within each shard"
            + " is enough, use kvctl table set TABLE --transactions shard"
    }

    private func describe(_ place: TransactionPlan.Place) -> String {
        let key = "'\(String(decoding: place.key.prefix(64), as: UTF8.self))'"
        return userTableName(of: place).map { "\(key) of table \($0)" } ?? key
    }

    private func userTableName(of place: TransactionPlan.Place) -> String? {
        guard let table = router.core.map.tables[place.table], table.database == nil else {
            return nil
        }
        return table.name
    }

    /// Ends a transaction that has committed, and passes on the responses to its planned operations.
    func commit(_ responses: [OperationResponse], to receiver: some ResponseReceiver) {
        let steps = transaction.steps
        writeHeader(responses)
        for (step, response) in zip(steps, responses) {
            receiver.receive(step.destination, response)
        }
    }

    /// Ends a transaction that has no operation to send.
    func commitEmpty() { writeHeader([]) }

    private func writeHeader(_ replies: [OperationResponse]) {
        let (slot, count) = (pipeline.replies.ring.head, transaction.count)
        let responses = transaction.charges.responses(sizes: replies.lazy.map { $0.payload.count })
        for (charge, table) in responses { usage.chargeQuotas(charge, table: table) }
        transaction.reset()
        pipeline.recorder.transactionDidCommit()
        pipeline.complete(slot, as: .other) { $0.array(count: count) }
    }
}
