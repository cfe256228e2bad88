import KVBase
import RESP
import RedisCommands
import ShardCore
import WireProtocol

/// Sends the parts of a `DividedBlock`, and answers EXEC when all of them have ended.
///
/// Once a part has been sent, EXEC must never start over: that part may have been applied.
final class DividedBlockExecutor {
    private let router: Router
    private let connection: Connection
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let sender: OperationSender
    private let plans: PlanSender

    /// The reply slot of EXEC; nil unless a block is in flight. In its destinations, `Destination.part` is the number
    /// of the block's part.
    @exclusivity(unchecked) private var slot: UInt32?
    @exclusivity(unchecked) private var block: DividedBlock? {
        didSet { byteCount = block?.bufferedBytes ?? 0 }
    }
    @exclusivity(unchecked) private var byteCount = 0 {
        didSet { pipeline.collectedBytes += byteCount - oldValue }
    }
    /// The user's account when the commands' permissions were checked. If it has changed, a retry checks them again.
    @exclusivity(unchecked) private var account: Account?

    init(
        _ connection: Connection, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ sender: OperationSender, _ plans: PlanSender
    ) {
        router = pipeline.router
        (self.connection, self.transaction, self.pipeline) = (connection, transaction, pipeline)
        (self.sender, self.plans) = (sender, plans)
    }

    func isWaiting(for destination: Destination) -> Bool { slot == destination.slot }

    /// Sends the plan as one transaction per group. `slot` is the reply slot of EXEC. Precondition: the plan
    /// `isDivisible`.
    func execute(_ plan: TransactionPlan, slot: UInt32) {
        var block = DividedBlock(plan, in: router.core.map, valueBytesMax: ReplyLimits.bytesMax)
        let requests = block.start()
        (self.slot, self.block, account) = (slot, block, connection.account)
        send(requests, slot)
    }

    /// Sends each part to its group. A part may fail during this call, but all parts are pending already, so only the
    /// last can finish the block.
    private func send(_ requests: [DividedBlock.Request], _ slot: UInt32) {
        for request in requests {
            request.value.withUnsafeBytes {
                sender.submit(
                    .transact, [], nil, request.route, .noBytes, $0,
                    pipeline.destination(slot, request.part))
            }
        }
    }

    /// Sets the reply slot's table and shard to those of the part that has responded. Call before the response's usage
    /// is recorded, since a slot knows only where its last request went.
    func attributeResponse(to destination: Destination) {
        guard let route = block?.route(of: destination.part) else { return }
        pipeline.replies.recordDestination(route.table, route.location.shard, in: destination.slot)
    }

    func receive(
        _ destination: Destination, _ response: OperationResponse,
        to receiver: some ResponseReceiver
    ) {
        let part = destination.part
        if let error = response.error == .staleEpoch ? obstacleToRetry : response.databaseError {
            block!.fail(part, error)
        } else if response.error == .staleEpoch {
            let requests = block!.reroute(part, in: router.core.map)
            guard requests.isEmpty else { return send(requests, destination.slot) }
        } else {
            block!.commit(
                part, response.payload, isOnAllReplicas: response.holders == .all)
        }
        if block!.isFinished { finish(to: receiver) }
    }

    /// The error that prevents resending a part after a stale epoch: the deadline has passed, or the user has lost a
    /// needed permission. Nil if the part may be resent. A change of permissions also makes a part return with a stale
    /// epoch.
    private var obstacleToRetry: DatabaseError? {
        guard pipeline.admitsRetry() else { return .keepsChanging }
        guard account !== connection.account else { return nil }
        var isDenied = false
        CommandReader.read(transaction.commands) {
            if !isDenied, connection.currentDenial(of: $0) != nil { isDenied = true }
        }
        return isDenied ? .permissionWithdrawn : nil
    }

    private func finish(to receiver: some ResponseReceiver) {
        let block = self.block!
        (slot, self.block, account) = (nil, nil, nil)
        if let error = block.failure { return pipeline.abortTransaction(error) }
        block.withResponses { results in
            plans.commit(
                results.map { OperationResponse($0.answer, isOnAllReplicas: $0.isOnAllReplicas) },
                to: receiver)
        }
    }
}

extension OperationResponse {
    fileprivate init(_ response: TransactionResponse, isOnAllReplicas: Bool) {
        self.init(
            error: response.error, flags: response.found ? .found : [],
            sequencer: response.sequencer,
            payload: response.payload)
        if isOnAllReplicas { flags.insert(.byAll) }
    }
}
