// Sends the parts of a `DividedBlock`, and answers EXEC when all of them have ended.
//
// Once a part has been sent, EXEC must never start over: that part may have been applied.

import KVBase
import RESP
import RedisCommands
import ShardCore
import WireProtocol

struct DividedBlockExecutor: SessionComponent {
    struct State {
        /// That of EXEC, while there is a block. `Destination.part` is the number of the block's part.
        fileprivate var slot: UInt32?
        fileprivate var block: DividedBlock?
        /// The permissions that the commands were checked against.
        fileprivate var account: Account?
    }

    let session: ClientSession

    var bufferedBytes: Int {
        session.dividedBlockState.slot == nil ? 0 : session.dividedBlockState.block!.bufferedBytes
    }

    func isWaiting(for destination: Destination) -> Bool {
        session.dividedBlockState.slot == destination.slot
    }

    /// `slot`: that of EXEC. Precondition: the plan `isDivisible`.
    func execute(_ plan: TransactionPlan, slot: UInt32) {
        var block = DividedBlock(plan, in: router.core.map, valueBytesMax: ReplyLimits.bytesMax)
        let requests = block.start()
        session.dividedBlockState = State(slot: slot, block: block, account: session.account)
        send(requests, slot)
    }

    /// A request may fail at once. All of them are pending already, so only the last can finish the block.
    private func send(_ requests: [DividedBlock.Request], _ slot: UInt32) {
        for request in requests {
            request.value.withUnsafeBytes {
                sender.submit(
                    .transact, [], nil, request.route, .noBytes, $0,
                    Destination(session.client, slot, request.part))
            }
        }
    }

    /// Call before a response is charged, since a slot knows only where its last request went.
    func attributeResponse(to destination: Destination) {
        guard let route = session.dividedBlockState.block?.route(of: destination.part) else {
            return
        }
        replies.recordDestination(route.table, route.location.shard, in: destination.slot)
    }

    func receive(_ destination: Destination, _ answer: OperationAnswer) {
        let part = destination.part
        if let error = answer.error == .staleEpoch ? obstacleToRetry : answer.databaseError {
            session.dividedBlockState.block!.fail(part, error)
        } else if answer.error == .staleEpoch {
            let requests = session.dividedBlockState.block!.reroute(part, in: router.core.map)
            guard requests.isEmpty else { return send(requests, destination.slot) }
        } else {
            session.dividedBlockState.block!.commit(
                part, answer.payload, isOnAllReplicas: answer.holders == .all)
        }
        if session.dividedBlockState.block!.isFinished { finish() }
    }

    /// A change of permissions also recalls a part with a stale epoch.
    private var obstacleToRetry: DatabaseError? {
        guard session.lateAnswer(since: session.openedAt) == nil else { return .keepsChanging }
        guard session.dividedBlockState.account !== session.account else { return nil }
        var isDenied = false
        CommandReader.read(session.transaction.commands) {
            if !isDenied, reauthorization.denial(of: $0) != nil { isDenied = true }
        }
        return isDenied ? .permissionWithdrawn : nil
    }

    private func finish() {
        let block = session.dividedBlockState.block!
        session.dividedBlockState = State()
        if let error = block.failure { return session.endTransaction(error) }
        block.withAnswers { results in
            session.transactionDidCommit(
                results.map { OperationAnswer($0.answer, isOnAllReplicas: $0.isOnAllReplicas) })
        }
    }
}

extension OperationAnswer {
    fileprivate init(_ answer: TransactionAnswer, isOnAllReplicas: Bool) {
        self.init(
            error: answer.error, flags: answer.found ? .found : [], sequencer: answer.sequencer,
            payload: answer.payload)
        if isOnAllReplicas { flags.insert(.byAll) }
    }
}
