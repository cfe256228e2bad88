import BalanceCore
import KVBase
import ShardCore

/// The only output of the controller's components. It collects the effects of a step (the handling of one event),
/// fences every transaction with the controller's term, and remembers what to do when the metadata store or a node
/// responds.
///
/// Map changes, commands and responses are sent at the end of the step, in this order, so that a client always gets the
/// map before its response.
struct Outbox: Sendable {
    /// What to do once a transaction is durable.
    enum Continuation: Sendable {
        case takenOver
        case metadataConfirmed
        case metadataOutdated(DatabaseError)
        case admission(Admission)
        case groupsFormed([GroupRecord])
        case groupChanged(GroupRecord)
        case nominated([(group: GroupID, nomination: Nomination)])
        case table(TableID)
        case operation(OperationChange)
        /// A drained node may receive replicas again. Carries the node, the request to answer, and the ID of the node's
        /// last drain for the response.
        case released(NodeID, RequestID, OperationID)
        case configured(RuntimeSettings, RequestID)
        case api([APIToken], RequestID)
        case quotas([Quota], RequestID)
        /// Answers the request with success, and does nothing else.
        case response(RequestID)
        case nodeChanged(NodeChange, RequestID?)
        case dissolved(GroupID, [RetiredReplica], leader: NodeID)
        case formatUpgrade(FormatUpgrade, RequestID?)
        /// A quorum group's hint replicas changed. Carries its record, the changed owners, and any removed replica.
        case hintReplicas(GroupRecord, [OwnerRecord], RetiredReplica?)
        /// A unique ID for a router's sequencers has been allocated, and is sent in response to this request.
        case numbered(NodeID, RequestID)
        /// Retired replicas that may now be deleted.
        case retiredReleased([RetiredReplica], RequestID)
        /// The change that `SecurityAuthority` is storing has become durable.
        case security
        case nothing

        /// The operation request to answer once the transaction is durable, or nil. It is also nil for `numbered`, and
        /// for tables and operations, which track their own requests.
        var request: RequestID? {
            switch self {
            case .released(_, let request, _), .configured(_, let request): request
            case .retiredReleased(_, let request), .quotas(_, let request), .api(_, let request):
                request
            case .response(let request): request
            case .nodeChanged(_, let request), .formatUpgrade(_, let request): request
            case .takenOver, .admission, .groupsFormed, .groupChanged, .dissolved, .numbered,
                .hintReplicas, .metadataOutdated:
                nil
            case .nominated, .table, .operation, .security, .metadataConfirmed, .nothing: nil
            }
        }
    }

    /// The purpose of a command, which is looked up by the command's id when its outcome arrives.
    enum Target: Sendable {
        case createReplica(GroupID, ReplicaID)
        case nominate(GroupID, Term)
        case transfer(GroupID)
        case shard(TableID, ShardID)
        /// The command tells a replica its role in a shard of a quorum table, or to drop that shard.
        case owner(ShardID, ReplicaID)
        /// The command changes the reservation of the second table's name in `_keys`, as part of creating or dropping
        /// the first table.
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

    /// The maximum number of groups listed in one decision, because a node may lead thousands.
    private static let groupsReportedMax = 1_000

    /// The effects of the current step so far.
    var effects = ControllerEffects()
    /// Whether this controller holds the term, and so may store transactions.
    private(set) var isActive = false
    private(set) var term: Term
    /// The revision of the stored controller term. Every transaction requires it to be unchanged, so a deposed
    /// controller changes nothing.
    private(set) var termRevision: Revision
    /// The newest revision of the metadata store that this controller knows of.
    private(set) var revision: Revision
    private(set) var log: DecisionLog

    /// The transactions being stored, oldest first, each with its continuation and the number of the newest decision
    /// that it makes durable.
    private(set) var continuations:
        [(ticket: StoreTicket, continuation: Continuation, decision: UInt64)] = []
    private var ticketsIssued: UInt64 = 0
    private var commandsIssued: UInt64 = 0
    /// The purpose of each command that still awaits an outcome, by command ID. For look-up only.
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

    init(_ durable: DurableState = DurableState(), revision: Revision = .none) {
        (term, termRevision, self.revision) = (durable.term, durable.termRevision, revision)
        log = DecisionLog(durable.decisions, durable.auditHead)
    }

    mutating func emit(_ effect: ControllerEffect) { effects.append(effect) }

    // MARK: The term

    mutating func beginNextTerm() { term = term.next() }

    /// Stores the transaction that claims a new controller term. Unlike `store`, this does not check the current term.
    mutating func storeTakeOver(_ transaction: MetadataTransaction) {
        issue(transaction, then: .takenOver)
    }

    /// Marks this controller as active. Call this as soon as the transaction that claims the term is durable.
    mutating func activate() {
        (isActive, termRevision) = (true, revision)
        map.begin(term: term)
    }

    // MARK: Transactions

    /// Stores a transaction, together with the decisions that are not stored yet. It takes effect only if this
    /// controller still holds its term.
    mutating func store(_ transaction: MetadataTransaction, then continuation: Continuation) {
        precondition(isActive)
        var fenced = transaction
        log.write(into: &fenced)
        fenced.comparisons.append(.init(key: StoreKey.term, modRevision: termRevision))
        issue(fenced, then: continuation)
    }

    /// Stores a transaction of a single change.
    mutating func store(_ change: MetadataChange, then continuation: Continuation = .nothing) {
        store(MetadataTransaction(changes: [change]), then: continuation)
    }

    private mutating func issue(_ transaction: MetadataTransaction, then continuation: Continuation)
    {
        ticketsIssued += 1
        let ticket = StoreTicket(ticketsIssued)
        continuations.append((ticket, continuation, log.newest))
        emit(.store(transaction, ticket))
    }

    /// Records that a transaction is durable, and returns its continuation.
    mutating func stored(_ ticket: StoreTicket, at revision: Revision) -> Continuation {
        precondition(
            continuations.first?.ticket == ticket,
            "internal error: unexpected or out-of-order response from the metadata store")
        let (_, continuation, decision) = continuations.removeFirst()
        log.recordStored(decision)
        self.revision = max(self.revision, revision)
        return continuation
    }

    // MARK: Decisions

    /// Records a decision in the log. It is stored with the next transaction, at the latest at the end of the step, so
    /// a change is never stored without its decision.
    ///
    /// `groups` lists all affected groups if there are several. `cause` is the audit log entry that caused the
    /// decision, by default the entry set by `attributeDecisions`. `ago` is the event's age. The daemon's log
    /// gets the text only if the event's type or `isKeyless` rules out that it quotes a key.
    mutating func decide(
        _ text: String, event: ClusterEvent = .plain(.other),
        kind: Decision.Kind = .decision, nodes: [NodeID] = [],
        group: GroupID = .none, groups: [GroupID] = [], operation: OperationID = .none,
        shard: ShardID = .none, table: String? = nil, cause: UInt64 = 0, ago: Nanoseconds = .zero,
        check: DecisionCheck? = nil, links: EventLinks? = nil, isKeyless: Bool = false,
        in cluster: ClusterRecords
    ) {
        let fullText = check?.appended(to: text) ?? text
        emit(
            .decided(
                isKeyless || event.isKeyless
                    ? fullText : event.outline(operation: operation, shard: shard, group: group)))
        let clock = cluster.wallClock(cluster.now)
        var decision = Decision(
            number: log.next, at: clock - min(clock, ago.count / 1_000_000), nodes: nodes,
            group: group, operation: operation, shard: shard, text: text)
        decision.kind = kind
        decision.groups = Array(groups.prefix(Self.groupsReportedMax))
        decision.table = table ?? cluster.tableName(shard, operation)
        decision.cause = cause == 0 ? log.command : cause
        decision.storedEvent = event
        decision.links = links
        decision.check = check
        if let check { log.count(check) }
        log.add(decision)
    }

    /// Records a decision whose text is the event's standard text, followed by `detail`.
    mutating func decide(
        _ event: ClusterEvent, detail: String = "", kind: Decision.Kind = .decision,
        nodes: [NodeID] = [], groups: [GroupID] = [], in cluster: ClusterRecords
    ) {
        decide(
            event.text + detail, event: event, kind: kind, nodes: nodes,
            groups: groups, in: cluster)
    }

    /// Stores an entry in the audit log. Call this before storing the changes of the audited command, so that every
    /// command that takes effect is logged.
    mutating func audit(_ entry: AuditEntry, countMax: UInt64) {
        var transaction = MetadataTransaction()
        log.audit(entry, countMax: countMax, in: &transaction)
        store(transaction, then: .nothing)
    }

    /// Names this audit log entry as the cause of subsequent decisions, or none if it is 0.
    mutating func attributeDecisions(to entry: UInt64) { log.command = entry }

    // MARK: Commands

    /// Queues a command to be sent to the node at the end of this step, and returns its ID.
    @discardableResult
    mutating func command(_ node: NodeID, _ action: NodeCommand.Action, _ target: Target) -> UInt64
    {
        commandsIssued += 1
        let command = NodeCommand(id: commandsIssued, action: action)
        targets[command.id] = target
        respond(heartbeatOf: node)
        commands.update(node) { $0.list.append(command) }
        return command.id
    }

    /// Queues the full list of the node's data backup upload assignments, to be sent at the end of this step.
    mutating func notify(_ all: [UploadAssignment], interval: Nanoseconds?, to node: NodeID) {
        assignments.set((all, interval), for: node)
        respond(heartbeatOf: node)
    }

    /// Ensures that the node is sent a message in this step. Even without commands, that acknowledges its heartbeat.
    mutating func respond(heartbeatOf node: NodeID) {
        if commands[node] == nil { commands.set((node, []), for: node) }
    }

    /// Stops waiting for the command that `outcome` answers, and returns that command's purpose. Returns nil if the
    /// outcome was no longer awaited.
    mutating func target(of outcome: CommandOutcome) -> Target? {
        targets.removeValue(forKey: outcome.id)
    }

    /// Stops waiting for the outcome of the command. The id 0 stands for no command.
    mutating func forget(_ command: UInt64) { targets[command] = nil }

    // MARK: Nominations, the map and responses

    mutating func nominate(_ group: GroupID, _ nomination: Nomination) {
        nominations.append((group, nomination))
    }

    mutating func publish(_ change: MapChange) { changes.append(change) }

    mutating func respond(_ request: RequestID, _ error: DatabaseError?) {
        responses.append((request, error))
    }

    mutating func respond(_ request: RequestID, _ result: Result<OperationID, DatabaseError>) {
        operationResponses.append((request, result))
    }

    // MARK: The end of a step

    /// Stores the step's nominations and remaining decisions, and then sends map changes, commands and responses.
    mutating func endStep(sendingTo nodes: Nodes) {
        if !nominations.isEmpty { storeNominations() }
        if isActive, log.hasNew { store(MetadataTransaction(), then: .nothing) }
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

    private mutating func storeNominations() {
        let list = exchange(&nominations, with: [])
        var transaction = MetadataTransaction()
        for (group, nomination) in list {
            transaction.put(StoreKey.nomination(group)) { nomination.encode(into: &$0) }
        }
        store(transaction, then: .nominated(list))
        let named = list.prefix(8).map {
            "replica \($0.nomination.nominee) of group \($0.group) for term \($0.nomination.term)"
        }
        let rest = list.count > 8 ? " and \(list.count - 8) more" : ""
        emit(.decided("nominates " + named.joined(separator: ", ") + rest))
    }

    /// Gives up the term and fails every pending request, whether it waits for a table, an operation or the
    /// store, or its response was about to be sent.
    mutating func resign(failing tableRequests: [RequestID], _ operationRequests: [RequestID]) {
        isActive = false
        let error = DatabaseError.notActive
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

extension DatabaseError {
    static var notActive: DatabaseError {
        DatabaseError(.unavailable, "this controller is not the active controller; retry")
    }
}
