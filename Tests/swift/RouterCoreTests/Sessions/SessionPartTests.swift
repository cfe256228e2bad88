// The parts of a connection, each constructed without a `ClientSession`.

import KVBase
import RESP
import RedisCommands
import ShardCore
import Testing

@testable import RouterCore

/// The parts on which all executors build. It records what the pipeline passes to its delegate.
private final class Parts: PipelineDelegate {
    let host: TestHost
    let connection: Connection
    let keyspace: Keyspace
    let transaction = ClientTransaction()
    let pipeline: Pipeline
    let sender: OperationSender
    private(set) var errors: [ErrorCode?] = []
    private(set) var dropCount = 0

    init(_ host: TestHost = TestHost()) {
        self.host = host
        connection = Connection(
            host.router, transport: TestClient(), client: host.router.core.openClient(), serial: 1)
        keyspace = connection.keyspace
        pipeline = Pipeline(connection, transaction)
        let usage = UsageRecorder(connection, pipeline)
        sender = OperationSender(
            keyspace, transaction, pipeline, usage, QuorumSender(pipeline, usage))
        pipeline.delegate = self
    }

    func takeOutput() -> String { String(decoding: pipeline.replies.takeReady(), as: UTF8.self) }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        errors.append(response.error)
    }
    func receive(_ destination: Destination, _ error: DatabaseError) { errors.append(error.code) }
    func pipelineWillDropSlots() { dropCount += 1 }
    func pipelineDidFinishScan() {}
    func pipelineWillClose() {}
}

private func parse(_ text: String, _ body: (ParsedCommand, CommandID) -> Void) {
    var bytes: Bytes = []
    CommandEncoder.append(text.utf8.split(separator: 0x20).map(Bytes.init), to: &bytes)
    CommandReader.read(bytes) { body($0, CommandTable.find($0)!) }
}

@Suite struct SessionPartTests {
    @Test func aPipelineRepliesInTheOrderOfItsSlots() {
        let parts = Parts()
        let (first, second) = (parts.pipeline.openSlot(.other), parts.pipeline.openSlot(.other))
        parts.pipeline.finish(second) { $0.integer(2) }
        parts.pipeline.reply { $0.integer(3) }
        #expect(parts.takeOutput().isEmpty)
        parts.pipeline.finish(first) { $0.integer(1) }
        #expect(parts.takeOutput() == ":1\r\n:2\r\n:3\r\n")
    }

    @Test func aBarrierThatStartsOverLosesItsSlotAndStaysDeferred() {
        let parts = Parts()
        parse("RENAME a b") { command, _ in parts.pipeline.postpone(command, .working) }
        let destination = parts.pipeline.destination(parts.pipeline.openSlot(.other), 0)
        parts.pipeline.startOver()
        #expect(parts.dropCount == 1 && !parts.pipeline.isWaiting(for: destination))
        #expect(parts.pipeline.mode == .open && !parts.pipeline.deferred.isEmpty)
    }

    @Test func aConnectionHasNoPermissionsBeforeItsLogin() {
        let parts = Parts()
        parse("GET k") { command, id in
            #expect(parts.connection.denial(of: command, id) != nil)
            parts.connection.authentication.identify(isBarred: false)
            parts.connection.authentication.setAccount(
                parts.host.router.access.anonymousAccount, .none)
            #expect(parts.connection.denial(of: command, id) == nil)
        }
    }

    @Test func onlyDatabaseZeroHasTables() {
        let host = TestHost()
        let keyspace = Keyspace(host.router)
        parse("HGETALL t") { command, id in
            #expect(keyspace.isTable(command[1]) && keyspace.isBarrier(command, id))
            keyspace.database = DatabaseID.all[1]
            #expect(!keyspace.isTable(command[1]) && !keyspace.isBarrier(command, id))
        }
    }

    @Test func aTransactionForgetsEverythingWhenItIsReset() {
        let transaction = ClientTransaction()
        parse("WATCH k") { command, _ in
            transaction.observe(command)
            _ = transaction.beginWatch(command, in: .zero)
        }
        transaction.begin()
        parse("SET k v") { command, _ in
            transaction.observe(command)
            try? transaction.append(command)
        }
        transaction.refuse()
        #expect(transaction.isQueueing && transaction.count == 1 && transaction.hasFailedWatch)
        transaction.reset()
        #expect(!transaction.isOpen && !transaction.isRefused && !transaction.hasFailedWatch)
        #expect(transaction.count == 0 && transaction.bufferedBytes == 0)
    }

    @Test func theSenderPlansWithinATransactionAndRefusesLongKeys() {
        let parts = Parts()
        let destination = parts.pipeline.destination(parts.pipeline.openSlot(.other), 0)
        func look(at key: Bytes) {
            key.withUnsafeBytes { parts.sender.look(at: $0, .metadata, destination) }
        }
        look(at: [1])
        #expect(parts.host.router.core.pendingOperations == 1 && parts.errors.isEmpty)
        look(at: Bytes(repeating: 1, count: Limits.keyBytesMax + 1))
        #expect(parts.errors == [.tooLarge])
        parts.transaction.begin()
        parts.transaction.beginPlan(TransactionPlan())
        look(at: [2])
        #expect(parts.transaction.endPlan()?.steps.count == 1)
        #expect(parts.host.router.core.pendingOperations == 1)
    }

    @Test func theCollectorOrdersValuesAndAccountsForThemUntilItReplies() {
        let parts = Parts()
        let collector = ReplyCollector(
            parts.transaction, parts.pipeline,
            DroppedTables(parts.keyspace, parts.pipeline, parts.sender))
        parse("HMGET t a b") { command, id in
            let slot = try! collector.open(command, id, parts: 2).slot
            collector.receive(parts.pipeline.destination(slot, 1), id, .found(command[3]))
            #expect(parts.pipeline.collectedBytes == 7 && parts.takeOutput().isEmpty)
            collector.receive(parts.pipeline.destination(slot, 0), id, .nothing)
        }
        #expect(parts.takeOutput() == "*2\r\n$-1\r\n$1\r\nb\r\n")
        #expect(parts.pipeline.collectedBytes == 0)
    }

    @Test func aCommandWaitsUntilAControllerHasConfirmedTheMap() {
        let parts = Parts()
        let waiter = TableWaiter(
            parts.connection, parts.keyspace, parts.transaction, parts.pipeline,
            ControllerRequests(parts.connection, parts.pipeline))
        parse("KV.DESCRIBE u") { command, _ in waiter.confirmMap(command) }
        #expect(parts.pipeline.mode == .waitingForTable && !parts.pipeline.isMapConfirmed)
        withExtendedLifetime(waiter) { parts.host.run() }
        #expect(parts.pipeline.mode == .open && parts.pipeline.isMapConfirmed)
    }
}
