import KVBase
import ShardCore

/// A MULTI block that is atomic only within each shard, and so is sent as one transaction (a part) per group. It routes
/// a rejected part again, and puts the responses into the order of the plan.
///
/// Invariants: each operation is in exactly one pending part or has its result. The operations on one key are in the same
/// part, in their order. A part ends once and its number is never used again, so no operation can be applied twice.
struct DividedBlock: Sendable {
    /// A part, encoded as a `transact` operation that the caller must send. It is pending as soon as it is returned.
    struct Request: Sendable {
        let part: UInt32
        let route: ClusterMap.Route
        let value: Bytes
    }

    private struct Part {
        var route: ClusterMap.Route
        /// The indexes of the part's operations in the plan, in ascending order.
        var steps: [Int] = []
    }

    private struct StepResult {
        var error: ErrorCode?
        var found = false
        var sequencer = Sequencer.zero
        var isOnAllReplicas = false
        /// The range of the result's payload in `payloads`.
        var payload = 0..<0
    }

    private static let tableWasDropped = DatabaseError(
        .overloaded, "the table was dropped; nothing applied")
    private static let valuesTooLarge = DatabaseError(
        .tooLarge, "reply too large: the transaction reads too many bytes; read less at once")
    private static let invalidResponse = DatabaseError(
        .unknownOutcome,
        "protocol error: the node's response does not match the request; the write may have been applied"
    )

    private let plan: TransactionPlan
    private let valueBytesMax: Int
    /// The table names that the client used. The dictionary is never iterated.
    private var names: [TableID: Bytes] = [:]
    /// The parts by number; nil once a part has ended.
    private var parts: [Part?] = []
    private var results: [StepResult]
    private var unansweredCount: Int
    private var payloads: Bytes = []
    private var firstError: DatabaseError?
    private var mayHaveApplied = false

    /// Prepares to send `plan`, which must be `isDivisible` in `map`. Reads fail once all results together exceed
    /// `valueBytesMax` bytes, because a node limits only its own part.
    init(_ plan: TransactionPlan, in map: ClusterMap, valueBytesMax: Int) {
        precondition(plan.isComplete)
        self.plan = plan
        self.valueBytesMax = valueBytesMax
        results = Array(repeating: StepResult(), count: plan.steps.count)
        unansweredCount = plan.steps.count
        for step in plan.steps where names[step.route.table] == nil {
            names[step.route.table] = map.tables[step.route.table].map { Bytes($0.name.utf8) }
        }
    }

    var isFinished: Bool { unansweredCount == 0 }
    /// The size of the results so far.
    var bufferedBytes: Int { payloads.count }

    /// Returns the route of a part; nil unless it is pending.
    func route(of part: UInt32) -> ClusterMap.Route? {
        part < parts.count ? parts[Int(part)]?.route : nil
    }

    // MARK: Requests

    mutating func start() -> [Request] {
        precondition(parts.isEmpty)
        return divide(plan.steps.enumerated().map { ($0.offset, $0.element.route) })
    }

    /// Replaces a part that was rejected without effect by one new part for each group that now has its keys, and
    /// returns the requests to send. Operations whose table is gone fail instead.
    mutating func reroute(_ part: UInt32, in map: ClusterMap) -> [Request] {
        var routed: [(step: Int, route: ClusterMap.Route)] = []
        for step in end(part) {
            if let route = currentRoute(of: plan.steps[step], in: map) {
                routed.append((step, route))
            } else {
                fail([step], Self.tableWasDropped)
            }
        }
        return divide(routed)
    }

    /// Returns the step's route in `map`; nil if its table was dropped or is a quorum table now. Like a command outside
    /// a transaction, the step follows its table's name through a swap.
    private func currentRoute(of step: TransactionPlan.Step, in map: ClusterMap)
        -> ClusterMap.Route?
    {
        guard let name = names[step.route.table], map.tables[step.route.table]?.state == .active
        else { return nil }
        var route = name.withUnsafeBytes { name in
            plan.withKey(of: step) { map.route(tableNamed: name, key: $0) }
        }
        route?.acks = step.route.acks
        return route?.isRaftGroup == true ? route : nil
    }

    private mutating func divide(_ routed: [(step: Int, route: ClusterMap.Route)]) -> [Request] {
        var added: [(part: Part, operations: ByteWriter)] = []
        var partIndexes: [GroupID: Int] = [:]
        for (step, route) in routed {
            let partIndex = partIndexes[route.location.group] ?? added.count
            if partIndex == added.count {
                partIndexes[route.location.group] = partIndex
                added.append((Part(route: route), ByteWriter()))
            }
            // The whole part is one log entry, so the strictest acknowledgement level applies.
            if route.acks == .all { added[partIndex].part.route.acks = .all }
            added[partIndex].part.steps.append(step)
            plan.write(plan.steps[step], at: route.location, into: &added[partIndex].operations)
        }
        return added.map { part, operations in
            var value = ByteWriter(reserving: 8 + operations.count)
            value.writeTransaction(watched: [], operations: part.steps.count)
            value.writeRaw(operations.bytes)
            parts.append(part)
            return Request(part: UInt32(parts.count - 1), route: part.route, value: value.take())
        }
    }

    /// Ends a part and returns its steps, or none if it was not pending.
    private mutating func end(_ part: UInt32) -> [Int] {
        part < parts.count ? parts[Int(part)].take()?.steps ?? [] : []
    }

    // MARK: Responses

    /// Ends a part that was applied, and stores its operations' results from `payload`, the node's response. A read
    /// fails if its value would take the results beyond `valueBytesMax`.
    mutating func commit(
        _ part: UInt32, _ payload: UnsafeRawBufferPointer, isOnAllReplicas: Bool = false
    ) {
        let steps = end(part)
        guard let responses = try? TransactionResponse.list(payload), responses.count == steps.count
        else { return fail(steps, Self.invalidResponse) }
        for (step, response) in zip(steps, responses) {
            mayHaveApplied = true
            // A write has been applied, so its result is kept in any case.
            guard
                plan.steps[step].isWrite || response.payload.isEmpty
                    || payloads.count + response.payload.count <= valueBytesMax
            else {
                fail([step], Self.valuesTooLarge)
                continue
            }
            results[step] = StepResult(
                error: response.error, found: response.found, sequencer: response.sequencer,
                isOnAllReplicas: isOnAllReplicas, payload: keep(response.payload))
            unansweredCount -= 1
        }
    }

    /// Ends a part without resending it, and makes `error` the result of each of its operations.
    mutating func fail(_ part: UInt32, _ error: DatabaseError) { fail(end(part), error) }

    private mutating func fail(_ steps: [Int], _ error: DatabaseError) {
        guard !steps.isEmpty else { return }
        firstError = firstError ?? error
        if error.code == .unknownOutcome { mayHaveApplied = true }
        let message = keep(error.message.utf8)
        for step in steps { results[step] = StepResult(error: error.code, payload: message) }
        unansweredCount -= steps.count
    }

    private mutating func keep(_ bytes: some Sequence<UInt8>) -> Range<Int> {
        let start = payloads.count
        payloads.append(contentsOf: bytes)
        return start..<payloads.count
    }

    // MARK: Outcome

    /// The first error, if it is certain that no part was applied; otherwise nil. Precondition: `isFinished`.
    var failure: DatabaseError? {
        precondition(isFinished)
        return mayHaveApplied ? nil : firstError
    }

    /// Calls `body` once with the results of all operations, in the order of the plan. Precondition: `isFinished`.
    func withResponses<R>(
        _ body: ([(answer: TransactionResponse, isOnAllReplicas: Bool)]) -> R
    ) -> R {
        precondition(isFinished)
        return payloads.withUnsafeBytes { bytes in
            body(
                results.map { result in
                    let response = TransactionResponse(
                        error: result.error, found: result.found, sequencer: result.sequencer,
                        payload: UnsafeRawBufferPointer(rebasing: bytes[result.payload]))
                    return (response, result.isOnAllReplicas)
                })
        }
    }
}
