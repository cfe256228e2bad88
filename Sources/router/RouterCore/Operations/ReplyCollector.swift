import KVBase
import RESP
import RedisCommands
import ValueCore

/// The results so far of a command whose reply needs more than the counter (`tally`) in its reply slot.
private struct PartialReply {
    let format: ReplyFormat
    /// For `ReplyFormat.each`: the encoded elements, and their total size.
    private(set) var elements: [Bytes]
    private(set) var byteCount = 0
    /// The first error among the command's responses. A later `unknownOutcome` error replaces an error of any other
    /// kind.
    private(set) var error: DatabaseError?
    /// Maps the index of a repeated key's first occurrence in the command to the indexes of its later occurrences.
    var repeats: [Int: [Int]] = [:]

    init(_ format: ReplyFormat, parts: Int = 0) {
        self.format = format
        elements = Array(repeating: [], count: parts)
    }

    mutating func keep(_ element: Bytes, at part: Int) {
        guard error == nil else { return }
        let others = repeats[part] ?? []
        byteCount += element.count * (1 + others.count)
        guard byteCount <= ReplyLimits.bytesMax else { return fail(.valuesTooLarge) }
        elements[part] = element
        for other in others { elements[other] = element }
    }

    mutating func fail(_ failure: DatabaseError) {
        elements = []
        byteCount = 0
        if error == nil || (error!.code != .unknownOutcome && failure.code == .unknownOutcome) {
            error = failure
        }
    }
}

/// Builds the reply of a command that sends one operation per key or field.
final class ReplyCollector {
    private let router: Router
    private let transaction: ClientTransaction
    private let pipeline: Pipeline
    private let droppedTables: DroppedTables

    /// The incomplete replies, by the serial number of their reply slot.
    @exclusivity(unchecked) private var partial: [UInt32: PartialReply] = [:]
    @exclusivity(unchecked) private var byteCount = 0 {
        didSet { pipeline.collectedBytes += byteCount - oldValue }
    }

    init(_ transaction: ClientTransaction, _ pipeline: Pipeline, _ droppedTables: DroppedTables) {
        router = pipeline.router
        (self.transaction, self.pipeline) = (transaction, pipeline)
        self.droppedTables = droppedTables
    }

    func reset() { (partial, byteCount) = ([:], 0) }

    // MARK: Requests

    /// Opens a reply slot for a command that expects `parts` responses, and returns the destination of the first
    /// response.
    func open(_ command: ParsedCommand, _ id: CommandID, parts: Int = 1) throws(DatabaseError)
        -> Destination
    {
        guard id.traits.needsCollection else {
            return pipeline.destination(pipeline.openSlot(id, parts: parts), 0)
        }
        let format = try id.definition.reply.bound(to: command)
        let slot = pipeline.openSlot(id, parts: parts)
        partial[slot] = PartialReply(format, parts: parts)
        return pipeline.destination(slot, 0)
    }

    /// Replies without asking a node, as if none of the `count` keys or fields existed.
    func replyMissing(_ command: ParsedCommand, _ id: CommandID, count: Int = 1)
        throws(DatabaseError)
    {
        let format = try id.definition.reply.bound(to: command)
        pipeline.reply { format.write(count: count, into: &$0) { _ in StoreResult(exists: false) } }
    }

    /// Calls `read` with each key at the argument `positions`, and with the destination of its response in the reply
    /// slot `slot`. If the reply could exceed its size limit, a repeated key is read only once: otherwise a short
    /// command could make a node send gigabytes.
    @inline(__always)
    func forEachDistinct(
        _ positions: Range<Int>, of command: ParsedCommand, _ slot: UInt32,
        _ read: (UnsafeRawBufferPointer, Destination) -> Void
    ) {
        // A transaction has a lower limit, which the node enforces.
        let mayExceed =
            positions.count * Limits.valueBytesMax > ReplyLimits.bytesMax
            && !transaction.isPlanning && partial[slot] != nil
        let parts =
            mayExceed
            ? distinct(Array(0..<positions.count), of: slot) {
                command.bytes(positions.lowerBound + $0)
            }
            : nil
        for index in 0..<(parts?.count ?? positions.count)
        where index == 0 || pipeline.replies.ring.isOpen(slot) {
            let part = parts?[index] ?? index
            read(
                command[positions.lowerBound + part],
                pipeline.destination(slot, UInt32(part)))
        }
    }

    /// Removes repeated keys from a read: returns the indexes into `candidates`, a list of the command's part numbers,
    /// at which each key first occurs. A part that repeats a key gets the value of the first occurrence, and the reply
    /// slot no longer waits for its response.
    func distinct(_ candidates: [Int], of slot: UInt32, key: (_ index: Int) -> Bytes) -> [Int] {
        var firstParts = [Bytes: Int](minimumCapacity: candidates.count)
        let indexes = candidates.indices.filter { index in
            let (key, part) = (key(index), candidates[index])
            guard let first = firstParts[key] else {
                firstParts[key] = part
                return true
            }
            partial[slot]!.repeats[first, default: []].append(part)
            return false
        }
        pipeline.replies[slot].remaining -= UInt32(candidates.count - indexes.count)
        return indexes
    }

    // MARK: Responses

    func receive(_ destination: Destination, _ id: CommandID, _ response: OperationResponse) {
        var error = router.clientError(of: id, response)
        // A write has been applied, so its reply is sent in any case.
        if id.traits.returnsValues, response.error == nil,
            !pipeline.admitsValue(of: response.payload.count), id.traits.operationClass == .get
        {
            error = .outputBufferFull
        }
        let slot = pipeline.replies[destination.slot]
        guard slot.remaining == 1, partial.isEmpty else {
            return collect(destination, id, response, error)
        }
        end(destination.slot, id, error) {
            write(id.definition.reply, id, response, tally: slot.tally, &$0)
        }
    }

    private func collect(
        _ destination: Destination, _ id: CommandID, _ response: OperationResponse,
        _ error: DatabaseError?
    ) {
        let serial = destination.slot
        var slot = pipeline.replies[serial]
        let (format, tally) = (id.definition.reply, slot.tally)
        slot.remaining -= 1
        let before = self.partial[serial]?.byteCount ?? 0
        if let error {
            self.partial[serial, default: PartialReply(format)].fail(error)
        } else if case .count(let existing) = format {
            if exists(id, response) == existing { slot.tally += 1 }
        } else if case .each = format {
            var element = RESPWriter(version: pipeline.version)
            write(format, id, response, tally: tally, &element)
            self.partial[serial]!.keep(element.take(), at: Int(destination.part))
        }
        let after = self.partial[serial]?.byteCount ?? 0
        byteCount += after - before
        pipeline.replies[serial] = slot
        // A read that is too large need not wait for its other values: responses for a slot that has left the ring are ignored.
        let isRefused =
            id.traits.operationClass == .get && pipeline.replies.ring.isHead(serial)
            && droppedTables.isEmpty
            && self.partial[serial]?.error?.code == .tooLarge
        guard slot.remaining == 0 || isRefused else { return }
        let partial = self.partial.removeValue(forKey: serial)
        byteCount -= after
        end(serial, id, partial?.error) { writer in
            guard case .each = format, let elements = partial?.elements else {
                return write(partial?.format ?? format, id, response, tally: tally, &writer)
            }
            writer.array(count: elements.count)
            for element in elements { element.withUnsafeBytes { writer.append(encoded: $0) } }
        }
    }

    @inline(__always)
    private func end(
        _ slot: UInt32, _ id: CommandID, _ error: DatabaseError?,
        _ success: (inout RESPWriter) -> Void
    ) {
        if id.traits.handler == .watch {
            transaction.endWatch(from: Int(pipeline.replies[slot].tally), succeeded: error == nil)
        }
        pipeline.complete(slot, as: id.traits.operationClass, error, success)
    }

    /// Writes the command's reply from its last response or, for the format `each`, one array element from `response`.
    /// `tally` is the reply slot's counter before this response is counted.
    private func write(
        _ format: ReplyFormat, _ id: CommandID, _ response: OperationResponse, tally: UInt32,
        _ writer: inout RESPWriter
    ) {
        switch format {
        case .ok: writer.ok()
        case .count(let existing):
            writer.integer(Int64(tally) + (exists(id, response) == existing ? 1 : 0))
        case .one(let element), .each(let element):
            do throws(DatabaseError) {
                try element(result(id, response, tally: tally), &writer)
            } catch { writer.error(error) }
        case .parameterized: preconditionFailure("internal error: `open` binds the reply format")
        }
    }

    private func exists(_ id: CommandID, _ response: OperationResponse) -> Bool {
        // The drop of a table has no payload.
        guard id.traits.payload == .updateResponse, !response.payload.isEmpty else {
            return response.isFound
        }
        return (try? response.updateResponse())?.answer.existed ?? false
    }

    private func result(_ id: CommandID, _ response: OperationResponse, tally: UInt32)
        throws(DatabaseError) -> StoreResult
    {
        let reportsLevel = tally == RecordDetail.level.rawValue
        var result: StoreResult
        switch id.traits.payload {
        case .nothing:
            result = StoreResult(exists: response.isFound, isApplied: response.error == nil)
            if reportsLevel { result.acks = response.holders }
        case .value:
            var (value, staleness) = (response.payload, Nanoseconds?.none)
            if reportsLevel {
                (staleness, value) = (response.agedValue.age, response.agedValue.value)
            }
            result = StoreResult(exists: response.isFound, value: response.isFound ? value : nil)
            result.staleness = staleness
        case .storedValue:
            result = StoreResult(found: try response.storedValue())
            if id.traits.projection == .expiry { result.now = router.host.clusterTime }
        case .updateResponse:
            let (update, value) = try response.updateResponse()
            result = StoreResult(update, value: value)
        }
        result.sequencer = response.sequencer
        return result
    }
}
