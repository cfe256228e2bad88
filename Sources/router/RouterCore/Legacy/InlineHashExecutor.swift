import KVBase
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// Executes commands on a hash that is packed into the record of its key, as one operation that each replica evaluates.
/// If the hash has become a table, `CommandReplay` runs the command again.
///
/// Below format version 6 it serves all hashes that are not tables. At version 6 it serves those that cannot get pages,
/// `KV.` reads, and transactions that have failed as a program. From `FormatVersion.hashPrograms` it serves only KV.PUT
/// on a hash that cannot get pages, and a transaction that is too large for every kind of program, because releases up
/// to 0.4 accepted some of those.
final class InlineHashExecutor {
    private static let commandTooLong = DatabaseError(
        .tooLarge,
        "a command on an inline hash is limited to \(Limits.valueBytesMax) bytes: send"
            + " fewer fields at once")

    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let evaluation: EvaluationPolicy
    private let tableWaiter: TableWaiter
    private let sender: OperationSender
    private let replay: CommandReplay

    init(
        _ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline,
        _ evaluation: EvaluationPolicy, _ tableWaiter: TableWaiter, _ sender: OperationSender,
        _ replay: CommandReplay
    ) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
        (self.evaluation, self.tableWaiter, self.sender) = (evaluation, tableWaiter, sender)
        self.replay = replay
    }

    // MARK: Reads

    func get(_ request: GetRequest, _ command: ParsedCommand, _ id: CommandID) throws(DatabaseError)
    {
        // The key of a record may be too long for the request. All fields are read then.
        let fits = id.traits.target != .records || command[2].count < Limits.valueBytesMax / 2
        try read(fits ? request.positions : nil, isQuorum: request.isQuorum, command, id)
    }

    func scan(_ request: ScanRequest, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let isQuorum =
            if case .range(let range) = request.selection { range.isQuorum } else { false }
        try read(nil, isQuorum: isQuorum, command, id)
    }

    /// Reads fields of the inline hash in argument 1 and replies to the command. `positions` are the indexes of the
    /// arguments that name the fields; nil reads all fields.
    private func read(
        _ positions: Range<Int>?, isQuorum: Bool, _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard let route = keyspace.keyRoute(command[1]) else {
            guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
            let read = try Read(command, id)
            return pipeline.reply { write(read, command, id, InlineFields(), .zero, &$0) }
        }
        if id.traits.target != .records { try checkLength(command) }
        // A `KV.` read restarts as a program if the hash has pages, so no other command may be in flight.
        let runsAlone = id.traits.target == .records && evaluation.canReadPages
        if runsAlone {
            guard pipeline.replies.ring.isEmpty else {
                return pipeline.postpone(command, .waitingForEarlier)
            }
            pipeline.postpone(command, .working)
        }
        let destination = replay.open(command, id)
        if runsAlone { pipeline.replies[destination.slot].tally = RecordDetail.runsAlone.rawValue }
        var flags: OperationFlags = isQuorum ? .quorumRead : []
        if transaction.isPlanning {
            flags.insert(.abortsOnError)
        }
        var names = ByteWriter()
        if let positions { names.write(list: positions) { $0.write(command[$1]) } }
        names.bytes.withUnsafeBytes {
            sender.submit(.readRecord, flags, nil, route, command[1], $0, destination)
        }
    }

    // MARK: Writes

    func update(
        _ fields: [FieldUpdate], if condition: UpdateOptions, at route: ClusterMap.Route,
        _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard try admitsWrite(ofFields: fields.count, command, id) else { return }
        sender.submit(
            RecordUpdate(.fields(fields, condition)), route, command[1], replay.open(command, id))
    }

    /// Returns true if a write of `count` fields may be sent now. Otherwise the command has been deferred until the
    /// hash has space or is a table, or its transaction has been aborted.
    private func admitsWrite(ofFields count: Int, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError) -> Bool
    {
        let name = command[1]
        let canBeTable =
            id.traits.createsHash && evaluation.convertsByGrowth && Limits.isValidTableName(name)
        // An estimate of the encoded size. All updates of a transaction must fit together.
        let byteCount = command.byteCount - name.count + 8 * count
        let before = canBeTable ? transaction.updateBytes(of: name) : 0
        guard before + byteCount <= Limits.valueBytesMax else {
            if canBeTable {
                tableWaiter.awaitOwnTable(command)
                return false
            }
            guard let failure = transaction.evaluationFailure else { throw Self.commandTooLong }
            // The leader would have taken the command, so the rest must not commit without it.
            pipeline.abortTransaction(failure.isFinal ? failure.error : Self.commandTooLong)
            return false
        }
        guard id.traits.createsHash else { return true }
        if !transaction.isPlanning, replay.retainsMore(than: HashGrowth.burstBytesMax) {
            pipeline.postpone(command, .waitingForEarlier)
            return false
        }
        return tableWaiter.admitsGrowth(by: command)
    }

    /// Sets one field of an inline hash for a `KV.` command, or removes it if `value` is nil. `expected` is compared
    /// with the sequencer of the whole hash, and `.zero` requires the field to be absent.
    func changeRecord(
        to value: UnsafeRawBufferPointer?, if expected: Sequencer?, acks: WriteAcks?,
        at route: ClusterMap.Route, _ command: ParsedCommand, _ id: CommandID
    ) throws(DatabaseError) {
        guard try admitsWrite(ofFields: 1, command, id) else { return }
        let change: ValueUpdate.Change = value.map { .set($0) } ?? .remove
        var route = route
        let destination = replay.open(command, id)
        if acks == .all { route.acks = .all }
        if acks != nil { pipeline.replies[destination.slot].tally = RecordDetail.level.rawValue }
        let presence: UpdateOptions = expected.map { $0 == .zero ? .ifAbsent : .ifPresent } ?? []
        sender.submit(
            RecordUpdate(.fields([FieldUpdate(command[2], ValueUpdate(change, nil, presence))])),
            route, command[1], destination, expected: expected == .zero ? nil : expected)
    }

    private func checkLength(_ command: ParsedCommand) throws(DatabaseError) {
        if command.byteCount - command[1].count > Limits.valueBytesMax { throw Self.commandTooLong }
    }

    // MARK: Responses

    /// Handles a node's response to a command on an inline hash: writes the reply to the reply slot `slot`, or has the
    /// command run again if the hash has become a table or is stored in pages. `CommandReplay.open` must have opened
    /// the slot.
    func receive(_ slot: UInt32, _ id: CommandID, _ response: OperationResponse) {
        let isRead = id.traits.scansHash || id.traits.operationClass == .get
        let error = response.databaseError
        if let table = isRead ? response.claimant : error?.table {
            return replay.schedule(slot, on: table)
        }
        if pipeline.replies[slot].tally == RecordDetail.runsAlone.rawValue,
            (try? response.storedValue())?.kind == .pagedHash
        {
            return pipeline.restartAsProgram()
        }
        do throws(DatabaseError) {
            if let error { throw error }
            // A write has been applied, so its reply is sent in any case.
            if isRead || id.traits.returnsValues, !pipeline.admitsValue(of: response.payload.count),
                isRead
            {
                throw .outputBufferFull
            }
            guard isRead else { return try finishWrite(slot, id, response) }
            let fields = try response.hashFields()
            try replay.withCommand(of: slot) { (command) throws(DatabaseError) in
                let read = try Read(command, id)
                try admitReply(to: read, command, id, fields)
                end(slot, id) { write(read, command, id, fields, response.sequencer, &$0) }
            }
        } catch {
            let isStale = error.code == .hasPages && !evaluation.convertsHashes
            let error = isStale ? .mapLacksPages : error
            end(slot, id, error) { $0.error(error) }
        }
    }

    private func finishWrite(_ slot: UInt32, _ id: CommandID, _ response: OperationResponse)
        throws(DatabaseError)
    {
        let (hash, fields) = try response.fieldResponses()
        let target = id.traits.target
        if target == .records, !fields[0].answer.isMet {
            throw .conditionFailed(found: fields[0].answer.existed ? response.sequencer : .zero)
        }
        if hash.isLarge, evaluation.convertsByGrowth {
            try replay.withCommand(of: slot) {
                router.recordLargeHash($0.bytes(1), isNew: !hash.existed, of: pipeline.connection)
            }
        }
        var format = id.definition.reply
        if case .parameterized = format {
            try replay.withCommand(of: slot) { (command) throws(DatabaseError) in
                format = try format.bound(to: command)
            }
        }
        let reportsLevel =
            target == .records && pipeline.replies[slot].tally == RecordDetail.level.rawValue
        end(slot, id) { writer in
            format.write(count: fields.count, into: &writer) { index in
                var result = StoreResult(fields[index].answer, value: fields[index].value)
                result.isApplied = result.isApplied && hash.isMet
                result.sequencer = response.sequencer
                if reportsLevel { result.acks = response.holders }
                return result
            }
        }
    }

    /// Throws if the reply to a read would exceed the limits on replies. A reply that repeats fields may be much larger
    /// than the hash, so it is measured before it is built.
    private func admitReply(
        to read: Read, _ command: ParsedCommand, _ id: CommandID, _ fields: InlineFields
    ) throws(DatabaseError) {
        var (byteCount, elements) = (0, 0)
        switch read {
        case .get(let request, let format):
            guard case .each = format, id.traits.projection!.hasValue else { return }
            elements = request.positions.count
            for position in request.positions {
                byteCount += fields[command[position]]?.content.count ?? 0
            }
        case .scan(let request):
            guard case .sample(let count, let hasValues) = request.selection, count < 0,
                !fields.all.isEmpty
            else { return }
            // The expected size. `sample` checks the actual one.
            elements = -count
            let total = fields.all.reduce(0) {
                $0 + $1.name.count + (hasValues ? $1.value.content.count : 0)
            }
            byteCount = elements * total / fields.all.count
        }
        guard byteCount <= ReplyLimits.bytesMax else { throw .valuesTooLarge }
        // An element has at least 6 bytes of framing.
        guard pipeline.admitsValue(of: byteCount + 6 * elements) else { throw .outputBufferFull }
    }

    private func write(
        _ read: Read, _ command: ParsedCommand, _ id: CommandID, _ fields: InlineFields,
        _ sequencer: Sequencer, _ writer: inout RESPWriter
    ) {
        switch read {
        case .get(let request, let format):
            format.write(count: request.positions.count, into: &writer) { index in
                let field = command[request.positions.lowerBound + index]
                var result = StoreResult(found: fields[field])
                result.sequencer = sequencer
                // The leader has responded.
                if request.stalenessMax != nil { result.staleness = .zero }
                if id.traits.projection == .expiry { result.now = router.host.clusterTime }
                return result
            }
        case .scan(let request):
            request.writeReply(fields: fields.all, sequencer: sequencer, into: &writer) {
                (count) throws(DatabaseError) in
                try sample(count, of: fields.all.map(ListedRecord.init))
            }
        }
    }

    /// Picks `count` random fields for HRANDFIELD. A negative count allows repeats.
    private func sample(_ count: Int, of fields: [ListedRecord]) throws(DatabaseError)
        -> [ListedRecord]
    {
        var reservoir = RecordReservoir(count, seed: router.generator.next())
        try reservoir.add(fields)
        return try reservoir.drawn()
    }

    private func end(
        _ slot: UInt32, _ id: CommandID, _ error: DatabaseError? = nil,
        _ body: (inout RESPWriter) -> Void
    ) {
        pipeline.count(id.traits.operationClass, error?.code, slot: slot)
        pipeline.finish(slot, body)
    }
}

/// The request of a read, parsed again to write its reply.
private enum Read {
    case get(GetRequest, ReplyFormat)
    case scan(ScanRequest)

    init(_ command: ParsedCommand, _ id: CommandID) throws(DatabaseError) {
        switch id.definition.body {
        case .store(.get(_, let parse)):
            self = try .get(parse(command), id.definition.reply.bound(to: command))
        case .store(.scan(let parse)): self = try .scan(parse(command))
        default: preconditionFailure("internal error: \(id.spec.name) is not a read")
        }
    }
}

extension ListedRecord {
    fileprivate init(_ field: InlineHash.Field) {
        self.init(key: Bytes(field.name), value: Bytes(field.value.content), sequencer: .zero)
    }
}
