import KVBase
import QuorumCore
import RedisCommands
import ShardCore
import ValueCore
import WireProtocol

/// Passes a response to the executor that waits for it, after checking the type of the key that it read.
final class ResponseHandler: PipelineDelegate {
    private let router: Router
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let droppedTables: DroppedTables
    private let collector: ReplyCollector
    private let tableWaiter: TableWaiter
    private let multiKey: MultiKeyExecutor
    private let executors: LazyExecutors

    /// Whether any write of this connection was acknowledged while only the leader had it, and so may be lost.
    private(set) var hasUnconfirmedWrite = false

    init(
        _ transaction: ClientTransaction, _ pipeline: Pipeline, _ usage: UsageRecorder,
        _ droppedTables: DroppedTables, _ collector: ReplyCollector,
        _ tableWaiter: TableWaiter, _ multiKey: MultiKeyExecutor, _ executors: LazyExecutors
    ) {
        router = pipeline.router
        (self.transaction, self.pipeline, self.usage) = (transaction, pipeline, usage)
        self.droppedTables = droppedTables
        (self.collector, self.tableWaiter) = (collector, tableWaiter)
        (self.multiKey, self.executors) = (multiKey, executors)
        pipeline.delegate = self
    }

    /// Charges the size of a node's response to the client's usage, and passes the response to the executor that waits
    /// for it. Ignores a response that no command waits for.
    func receiveFromNode(_ destination: Destination, _ response: OperationResponse) {
        invariant(destination.client == pipeline.client)
        guard pipeline.isWaiting(for: destination) else { return }
        dividedBlock(waitingFor: destination)?.attributeResponse(to: destination)
        let fetchedBytes = router.fetchedReplies?.byteCount ?? 0
        usage.charge(sent: response.payload.count + fetchedBytes, destination)
        if response.holders == .leader { hasUnconfirmedWrite = true }
        handle(destination, response)
    }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        // A scan that failed leaves pages in flight.
        if pipeline.isWaiting(for: destination) { handle(destination, response) }
    }

    private func dividedBlock(waitingFor destination: Destination) -> DividedBlockExecutor? {
        executors.existing.dividedBlock.flatMap { $0.isWaiting(for: destination) ? $0 : nil }
    }

    private func handle(_ destination: Destination, _ response: OperationResponse) {
        if destination.part == ProgramSender.part {
            router.outgoing.remove(destination)
            let existing = executors.existing
            if let programs = existing.programs, programs.isWaiting(for: destination) {
                return programs.receive(destination, response)
            }
            if let evaluator = existing.evaluator, evaluator.isWaiting(for: destination) {
                return evaluator.receive(destination, response, to: self)
            }
            if let standalone = existing.standalone, standalone.isWaiting(for: destination) {
                return standalone.receive(destination, response)
            }
        }
        if multiKey.isWaiting(for: destination) {
            return multiKey.receive(destination, response, to: self)
        }
        if droppedTables.receiveLookup(destination, response) { return }
        let slot = pipeline.replies[destination.slot]
        let id = CommandID(rawValue: slot.kind)
        if slot.updatesInlineHash { return receiveInlinePut(destination, id, response) }
        guard let rules = id.traits.typeRules, response.isOfOtherType else {
            return deliver(destination, id, response)
        }
        guard let table = response.claimant else {
            return apply(rules.inlineHash, destination, id, response)
        }
        receiveClaim(of: table, rules.table, destination, id, response)
    }

    /// Answers a KV.PUT that was sent as an update of an inline hash, or restarts it if its key is a table.
    private func receiveInlinePut(
        _ destination: Destination, _ id: CommandID, _ response: OperationResponse
    ) {
        if let table = response.databaseError?.table { return tableWaiter.startOver(with: table) }
        do throws(DatabaseError) {
            if response.error == .hasPages { throw .mapLacksPages }
            if response.error == nil, case let field = try response.firstFieldResponse(),
                !field.isMet
            {
                throw .conditionFailed(found: field.existed ? response.sequencer : .zero)
            }
            collector.receive(destination, id, response)
        } catch {
            pipeline.complete(destination.slot, as: .put, error)
        }
    }

    /// Handles an error that arose in the router as if a node had responded with it. A `tableNotFound` error goes to
    /// `DroppedTables` instead, unless it answers a program.
    func receive(_ destination: Destination, _ error: DatabaseError) {
        if error.code == .tableNotFound, pipeline.isWaiting(for: destination),
            executors.existing.programs?.isWaiting(for: destination) != true,
            executors.existing.evaluator?.isWaiting(for: destination) != true
        {
            return droppedTables.tableWasDropped(destination)
        }
        Bytes(error.message.utf8).withUnsafeBytes {
            receive(
                destination,
                OperationResponse(error: error.code, flags: [], sequencer: .zero, payload: $0))
        }
    }

    private func receiveClaim(
        of table: TableID, _ rule: CommandTraits.TypeRule, _ destination: Destination,
        _ id: CommandID, _ response: OperationResponse
    ) {
        switch (router.core.claimant(table), id.traits.handler) {
        case (.table, .watch): receive(destination, .cannotWatchTable)
        case (.table, _): apply(rule, destination, id, response)
        // The dropped table still reserves its name, so a condition that the key is missing would fail until the name
        // is released.
        case (.gone, .exchange): receive(destination, .tableIsBeingDropped)
        // Releasing the dropped table's name counts as a change: until then the node cannot certify that the key is
        // missing.
        case (.gone, .watch):
            var unknown = OperationResponse.nothing
            unknown.sequencer = WatchedKey.neverMatches
            deliver(destination, id, unknown)
        case (.gone, _): deliver(destination, id, .nothing)
        case (.unknown, _):
            let record = Bytes(response.payload)
            router.ask(about: table) { [weak self] error in
                guard let self else { return }
                if let error { return receive(destination, error) }
                record.withUnsafeBytes { bytes in
                    var again = response
                    again.payload = bytes
                    self.receive(destination, again)
                }
            }
        }
    }

    private func apply(
        _ rule: CommandTraits.TypeRule, _ destination: Destination, _ id: CommandID,
        _ response: OperationResponse
    ) {
        switch rule {
        case .accept: deliver(destination, id, response)
        case .treatAsMissing: deliver(destination, id, .nothing)
        case .reject: receive(destination, .wrongKind)
        case .rejectTable: receive(destination, .keyIsTable)
        }
    }

    private func deliver(_ destination: Destination, _ id: CommandID, _ response: OperationResponse)
    {
        switch id.traits.handler {
        case .collector:
            collector.receive(destination, id, response)
            if id.traits.isMultiKey { multiKey.drain(to: self) }
        case .watch:
            if response.error == nil {
                transaction.recordWatch(Int(destination.part), response.sequencer)
            }
            collector.receive(destination, id, response)
        case .scan: executors.scans.receive(destination, response)
        case .exchange: executors.exchange.receive(destination, response)
        case .transaction:
            guard let block = dividedBlock(waitingFor: destination) else {
                return executors.transactions.receive(response, to: self)
            }
            block.receive(destination, response, to: self)
        // The response to a wait that was cancelled.
        case .program: break
        }
    }

    // MARK: Quorum tables

    func receive(_ ending: QuorumEffects.Ending) {
        let destination = ending.destination
        guard pipeline.isWaiting(for: destination) else { return }
        if let code = ending.result.code {
            router.observe(code, took: router.now - ending.submitted)
        }
        switch ending.result {
        case .found(let record):
            guard let record, let newest = record.values.last else {
                return receiveFromNode(destination, .nothing)
            }
            let traits = pipeline.commandID(destination.slot).traits
            if traits.target == .records,
                pipeline.replies[destination.slot].tally == RecordDetail.conflicts.rawValue
            {
                let context = ReadContext(record.marks, of: ending.key, in: ending.table)
                return replyWithConflicts(record, context, destination)
            }
            // A stored value is read only for its expiry time: flags 0 say that it has none.
            receiveQuorumValue(
                destination, .found, newest.sequencer,
                traits.payload == .storedValue ? [0] : newest.bytes)
        case .written(let sequencer, let hadValue):
            receiveQuorumValue(destination, hadValue ? .found : [], sequencer, [])
        case .listed(let entries, let end):
            guard let page = executors.scans.walk?.page(of: entries, end: end) else { return }
            usage.charge(sent: page.records.byteCount, destination, isQuorum: true)
            executors.scans.receive(destination, page)
        case .failed(let error): receive(destination, error)
        }
    }

    private func replyWithConflicts(
        _ record: QuorumRecord, _ context: ReadContext, _ destination: Destination
    ) {
        var values: [Bytes] = []
        for value in record.values where !values.contains(value.bytes) {
            values.append(value.bytes)
        }
        let byteCount = values.reduce(0) { $0 + $1.count }
        guard pipeline.admitsValue(of: byteCount) else {
            return receive(destination, .outputBufferFull)
        }
        usage.charge(sent: byteCount, destination, isQuorum: true)
        pipeline.complete(destination.slot, as: .get) {
            RecordCommands.writeConflicts(values, context, into: &$0)
        }
    }

    private func receiveQuorumValue(
        _ destination: Destination, _ flags: ResponseFlags, _ sequencer: Sequencer, _ payload: Bytes
    ) {
        payload.withUnsafeBytes {
            receiveFromNode(
                destination,
                OperationResponse(error: nil, flags: flags, sequencer: sequencer, payload: $0))
        }
    }

    // MARK: PipelineDelegate

    func pipelineWillDropSlots() {
        invariant(
            dividedBlock(waitingFor: pipeline.destination(pipeline.replies.ring.head, 0)) == nil,
            "a part may have been applied")
        collector.reset()
        router.outgoing.removeAll(of: pipeline.client)
        executors.reset()
    }

    func pipelineDidFinishScan() { executors.scans.reset() }

    func pipelineWillClose() { executors.existing.programs?.stopBlocking() }
}

extension Router {
    /// The error that the client gets for a response, if any.
    func clientError(of id: CommandID, _ response: OperationResponse) -> DatabaseError? {
        guard let error = response.databaseError else { return nil }
        switch error.code {
        // A field has only the condition of `put(ifAbsent:)`, whose failure is a result.
        case .conditionFailed where id.traits.target == .fields: return nil
        case .isTable:
            // Outside transactions, `RequestRouter` handles names that dropped tables still reserve.
            if let table = error.table, core.claimant(table) != .table {
                return .tableIsBeingDropped
            }
            guard id.traits.deletesKeys else { return .keyIsTable }
            return DatabaseError(
                .overloaded,
                "a table of that name was created concurrently; nothing was deleted from it")
        default: return error
        }
    }
}

extension QuorumEffects.Result {
    /// The kind of operation under which the result's latency is recorded; nil for an error.
    fileprivate var code: OperationCode? {
        switch self {
        case .found: .get
        case .written: .put
        case .listed: .list
        case .failed: nil
        }
    }
}
