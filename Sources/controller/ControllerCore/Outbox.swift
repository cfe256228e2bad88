// The output of a controller step, and the responses awaited from the store and from nodes.
//
// Map changes, commands and responses are collected during a step and sent at its end, in this
// order, so that a client always gets the map before its response.

import KVBase
import ShardCore

struct Outbox: Sendable {
    /// What to do once a transaction is durable.
    enum Continuation: Sendable {
        case takenOver
        case admission(Admission)
        case groupsFormed([GroupRecord])
        case groupChanged(GroupRecord)
        case nominated([(group: GroupID, nomination: Nomination)])
        case table(TableID)
        case operation(OperationChange)
        /// A node is no longer held. Carries the request and the operation to respond with.
        case released(NodeID, RequestID, OperationID)
        case configured(RuntimeSettings, RequestID)
        case api([APIToken], RequestID)
        case quotas([Quota], RequestID)
        /// The request has succeeded, and nothing else is to be done.
        case response(RequestID)
        case nodeChanged(NodeChange, RequestID?)
        case dissolved(GroupID, [RetiredReplica], leader: NodeID)
        case formatUpgrade(FormatUpgrade, RequestID?)
        /// A quorum group has new hint replicas, with these owner records and retired replica.
        case hintReplicas(GroupRecord, [OwnerRecord], RetiredReplica?)
        /// A number for a router's clock has been allocated.
        case numbered(NodeID, RequestID)
        /// Retired replicas that may now be deleted.
        case letGo([RetiredReplica], RequestID)
        /// The change that `PendingSecurityWork` is storing has become durable.
        case security
        case nothing

        /// The request that waits only for this transaction. Tables and operations track their own.
        var request: RequestID? {
            switch self {
            case .released(_, let request, _), .configured(_, let request): request
            case .letGo(_, let request), .quotas(_, let request), .api(_, let request): request
            case .response(let request): request
            case .nodeChanged(_, let request), .formatUpgrade(_, let request): request
            case .takenOver, .admission, .groupsFormed, .groupChanged, .dissolved, .numbered,
                .hintReplicas:
                nil
            case .nominated, .table, .operation, .security, .nothing: nil
            }
        }
    }

    /// The purpose of a command, which is looked up by the command's id when its outcome arrives.
    enum Target: Sendable {
        case createReplica(GroupID, ReplicaID)
        case nominate(GroupID, Term)
        case transfer(GroupID)
        case shard(TableID, ShardID)
        /// A replica's role in a shard of a quorum table.
        case owner(ShardID, ReplicaID)
        /// The name of the second table, as part of the procedure of the first.
        case name(TableID, TableID)
        case operation(OperationID)
        case handoverCheck(OperationID)
        /// The outcome goes to `OperationMachine.commandEnded`.
        case subject(PendingCommands.Subject, of: OperationID)
        case source(RestoreSources.Target)
        case flush
        case hold
        case removal(ReplicaID)
        case former(OperationID)
        case stray(ReplicaID)
    }

    /// The transactions being stored, each with the newest decision that it makes durable.
    private(set) var continuations:
        [(ticket: StoreTicket, continuation: Continuation, decision: UInt64)] = []
    private var ticketsIssued: UInt64 = 0
    private var commandsIssued: UInt64 = 0
    /// The commands that still await an outcome. For look-up only.
    private var targets: [UInt64: Target] = [:]

    private(set) var map = MapJournal()
    private var changes: [MapChange] = []
    private var nominations: [(group: GroupID, nomination: Nomination)] = []
    private var commands = SortedRecords<NodeID, (node: NodeID, list: [NodeCommand])>()
    private var assignments = SortedRecords<
        NodeID, (all: [UploadAssignment], interval: Nanoseconds?)
    >()
    private var responses: [(RequestID, DatabaseError?)] = []
    private var operationResponses: [(RequestID, Result<OperationID, DatabaseError>)] = []

    // MARK: Transactions

    mutating func store(
        _ transaction: MetadataTransaction, then continuation: Continuation, decision: UInt64,
        into effects: inout ControllerEffects
    ) {
        ticketsIssued += 1
        let ticket = StoreTicket(ticketsIssued)
        continuations.append((ticket, continuation, decision))
        effects.append(.store(transaction, ticket))
    }

    /// Returns the continuation of a durable transaction, and the newest durable decision.
    mutating func stored(_ ticket: StoreTicket) -> (then: Continuation, decision: UInt64) {
        precondition(
            continuations.first?.ticket == ticket,
            "internal error: unexpected or out-of-order response from the metadata store")
        let (_, continuation, decision) = continuations.removeFirst()
        return (continuation, decision)
    }

    /// Whether a matching operation is being stored.
    func isStoring(_ matches: (OperationRecord) -> Bool) -> Bool {
        continuations.contains {
            if case .operation(let change) = $0.continuation {
                matches(change.record)
            } else {
                false
            }
        }
    }

    // MARK: Commands

    /// Sends a command with this step's batch; returns its id.
    mutating func command(_ node: NodeID, _ action: NodeCommand.Action, _ target: Target) -> UInt64
    {
        commandsIssued += 1
        let command = NodeCommand(id: commandsIssued, action: action)
        targets[command.id] = target
        respond(heartbeatOf: node)
        commands.update(node) { $0.list.append(command) }
        return command.id
    }

    /// Sends a node all its upload assignments with this step's batch.
    mutating func notify(_ all: [UploadAssignment], interval: Nanoseconds?, to node: NodeID) {
        assignments.set((all, interval), for: node)
        respond(heartbeatOf: node)
    }

    /// Every heartbeat is answered, if only with its sequence.
    mutating func respond(heartbeatOf node: NodeID) {
        if commands[node] == nil { commands.set((node, []), for: node) }
    }

    /// Returns the purpose of the command, or nil if its outcome is no longer awaited.
    mutating func target(of outcome: CommandOutcome) -> Target? {
        targets.removeValue(forKey: outcome.id)
    }

    /// Stops waiting for the outcome of the command. The id 0 stands for no command.
    mutating func forget(_ command: UInt64) { targets[command] = nil }

    // MARK: Nominations, the map, answers

    mutating func nominate(_ group: GroupID, _ nomination: Nomination) {
        nominations.append((group, nomination))
    }

    mutating func takeNominations() -> [(group: GroupID, nomination: Nomination)] {
        defer { nominations.removeAll() }
        return nominations
    }

    mutating func beginMap(term: Term) { map.begin(term: term) }

    mutating func publish(_ change: MapChange) { changes.append(change) }

    mutating func respond(_ request: RequestID, _ error: DatabaseError?) {
        responses.append((request, error))
    }

    mutating func respond(_ request: RequestID, _ result: Result<OperationID, DatabaseError>) {
        operationResponses.append((request, result))
    }

    // MARK: The end of a step

    mutating func send(to nodes: Nodes, term: Term, into effects: inout ControllerEffects) {
        if !changes.isEmpty {
            effects.append(.publish(map.append(changes)))
            changes.removeAll()
        }
        if !commands.isEmpty {
            for (id, list) in commands.elements {
                guard let node = nodes[id], let connection = node.connection else { continue }
                effects.append(
                    .send(
                        connection,
                        NodeCommands(
                            controllerTerm: term, sequence: node.sequence, commands: list,
                            assignments: assignments[id]?.all,
                            uploadInterval: assignments[id]?.interval)))
            }
            commands = SortedRecords()
            assignments = SortedRecords()
        }
        for (request, error) in responses { effects.append(.response(request, error)) }
        responses.removeAll()
        for (request, result) in operationResponses {
            effects.append(.operationResponse(request, result))
        }
        operationResponses.removeAll()
    }

    /// Responds to every pending request, whether it waits for a table, an operation or the store,
    /// or its response was about to be sent.
    func dismiss(
        _ tableRequests: [RequestID], _ operationRequests: [RequestID], _ error: DatabaseError,
        into effects: inout ControllerEffects
    ) {
        for request in tableRequests { effects.append(.response(request, error)) }
        for (request, known) in responses { effects.append(.response(request, known ?? error)) }
        for case .numbered(_, let request) in continuations.map(\.continuation) {
            effects.append(.response(request, error))
        }
        let stored = continuations.compactMap(\.continuation.request)
        for request in operationRequests + stored + operationResponses.map(\.0) {
            effects.append(.operationResponse(request, .failure(error)))
        }
    }
}
