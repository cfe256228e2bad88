import EventLoop
import KVBase
import Metrics
import NodeCore
import QuorumCore
import ReplicationCore
import ShardCore
import StorageAPI
import WireProtocol

/// The sender of a request to a replica of a quorum table, to which the response goes.
enum RangeRequester {
    /// A router, identified by the connection of the request.
    case router(Waiter)
    case node(NodeID)
    /// This node's own anti-entropy workers or restores.
    case local
}

/// Serves the requests to a node's replicas of quorum tables, and runs their anti-entropy and restores.
final class QuorumService {
    private struct Count: Hashable {
        var replica: ReplicaID
        var shard: ShardID
        var compared: ComparedRange
    }

    let antiEntropy: AntiEntropyWorkers
    let restores: QuorumRestores
    private let context: NodeContext
    private let replicas: GroupReplicas
    private let sessions: RouterSessions
    /// The requests that are in a log or on their way there, by the token of their waiter.
    private var waiting: [UInt64: (requester: RangeRequester, number: UInt64)] = [:]
    private var lastToken: UInt64 = 0
    /// The anti-entropy comparisons whose checksums are being computed off the event loop.
    private var counts: Set<Count> = []
    /// Responses to this node's own requests, which are delivered in the next turn.
    private var ownResponses: [QuorumReply] = []

    init(
        _ context: NodeContext, replicas: GroupReplicas, sessions: RouterSessions,
        sizes: SizeScanner, archiveReads: ArchiveReads
    ) {
        (self.context, self.replicas) = (context, replicas)
        self.sessions = sessions
        antiEntropy = AntiEntropyWorkers(context, replicas: replicas, sizes: sizes)
        restores = QuorumRestores(context, replicas: replicas, archiveReads: archiveReads)
        antiEntropy.send = { [unowned self] in send($0, to: $1) }
        restores.sendRequest = antiEntropy.send
    }

    // MARK: Requests

    /// Handles a request. One that may change something goes through the replica's log, and is answered when it is
    /// applied. Others are answered from the applied state, which is durable.
    func receive(_ request: QuorumRequest, for requester: RangeRequester) {
        guard let replica = replicas[owner: request.replica], !replica.isFailed,
            replica.core.canPropose, !context.refusesRequests, !isBusy(requester)
        else { return respond(requester, request.number, .none, .key(.notTaken)) }
        let held = replica.store.ranges?[request.shard]
        if case .node(let peer) = requester, let held {
            antiEntropy.didHear(of: held, from: peer)
        }
        let epoch = held?.core.epoch ?? Epoch.none
        guard epoch == request.epoch else {
            return respond(requester, request.number, epoch, .key(.notTaken))
        }
        if case .router = requester, held?.isHintReplica == false {
            countLoad(request, in: replica)
        }
        do throws(DatabaseError) {
            guard request.content.mayChange else {
                context.metrics.rangeReads.increment()
                if let content = try replica.store.respond(to: request) {
                    respond(requester, request.number, epoch, content)
                } else {
                    count(request, in: replica, for: requester)
                }
                return
            }
            context.metrics.rangeWrites.increment()
            if let refusal = lackOfSpace(for: request, in: replica) {
                return respond(requester, request.number, epoch, .key(refusal))
            }
            let step = RangeStep(
                shard: request.shard, epoch: request.epoch, .request(request.content))
            lastToken += 1
            waiting[lastToken] = (requester, request.number)
            try propose(
                step, in: replica, Waiter(slot: Waiter.rangeSlot, generation: 0, token: lastToken))
        } catch {
            if error.fault != nil { replica.disk.report(error) }
            respond(requester, request.number, epoch, .key(.notTaken))
        }
    }

    /// Returns the reply that refuses the request if the disk or the hint limit lacks space for it, or nil if it may
    /// proceed. A record that another owner already has may use more of the disk than a new write, because it could not
    /// be read otherwise.
    private func lackOfSpace(for request: QuorumRequest, in replica: GroupReplica) -> KeyReply? {
        guard request.content.needsSpace else { return nil }
        if replica.store.ranges?[request.shard]?.isHintReplica == true {
            let isFull =
                replica.disk.lackOfSpace != nil
                || antiEntropy.hintBytes >= context.settings.hintsBytes
            return isFull ? .notTaken : nil
        }
        if case .key(_, .store(_, isNew: false)) = request.content, !replica.disk.isSpent {
            return nil
        }
        return replica.disk.lackOfSpace.map { .refused($0) }
    }

    /// Counts a request so that the sums over all owners match what clients asked for: a read where its value is requested, a
    /// write at the owner that runs anti-entropy, and a list page at each owner that reads it.
    private func countLoad(_ request: QuorumRequest, in replica: GroupReplica) {
        guard let owned = replica.store.state.shards[request.shard] else { return }
        func count(_ key: Bytes, isWrite: Bool, bytes: Int) {
            key.withUnsafeBytes {
                replica.writes.counter.count(
                    owned, routedKey: $0, isWrite: isWrite, bytes: key.count + bytes, .noOne)
            }
        }
        switch request.content {
        case .key(let key, .ask(withValues: true)): count(key, isWrite: false, bytes: 0)
        case .key(let key, .store(let record, isNew: true))
        where antiEntropy.isAssigned(request.shard):
            count(key, isWrite: true, bytes: record.values.first?.bytes.count ?? 0)
        case .key(let key, .put(let value, _)): count(key, isWrite: true, bytes: value?.count ?? 0)
        case .page: replica.writes.counter.countList([owned], from: [], .noOne)
        default: break
        }
    }

    private func propose(
        _ step: RangeStep, in replica: GroupReplica, _ waiter: Waiter
    ) throws(DatabaseError) {
        var writer = ByteWriter()
        step.encode(for: replica.group, into: &writer)
        do throws(DatabaseError) {
            guard replica.writes.hasMemory(for: writer.count) else {
                throw DatabaseError(.overloaded, "the node is short of memory; nothing was applied")
            }
            try writer.bytes.withRawBytes { (bytes) throws(DatabaseError) in
                try replica.writes.enqueue(bytes, keyHash: nil, waiter: waiter)
            }
        } catch {
            _ = removeWaiting(waiter)
            throw error
        }
    }

    /// Whether the requester is a router that has disconnected, or to which too many responses are still unsent.
    private func isBusy(_ requester: RangeRequester) -> Bool {
        guard case .router(let waiter) = requester else { return false }
        return sessions[waiter]?.isBusy(for: .max) ?? true
    }

    /// Responds to an anti-entropy comparison that needs finer checksums than the stored ones, by scanning the records
    /// off the event loop. Ignores the request while an identical one is being computed.
    private func count(
        _ request: QuorumRequest, in replica: GroupReplica, for requester: RangeRequester
    ) {
        guard case .compare(let compared) = request.content,
            let held = replica.store.ranges?[request.shard]
        else { return }
        // The requester repeats the comparison each second until it is answered: a scan for each would never catch up.
        let question = Count(replica: replica.id, shard: request.shard, compared: compared)
        guard counts.insert(question).inserted else { return }
        count(compared, of: held, in: replica) { [unowned self] parts in
            counts.remove(question)
            if let parts { respond(requester, request.number, request.epoch, .parts(parts)) }
        }
    }

    /// Computes the checksums and record counts of the parts of `compared` off the event loop, and passes them to
    /// `finish`. Passes nil if a record cannot be read.
    private func count(
        _ compared: ComparedRange, of held: HeldRange, in replica: GroupReplica,
        then finish: @escaping ([KeyPart]?) -> Void
    ) {
        let stored = StorageLayout.range(replica.store.id, held.shard.table, compared.range)
        let conflicts = held.policy.conflicts
        do throws(DatabaseError) {
            let view = try replica.store.engine.snapshot()
            context.jobs.fetch(on: replica.disk.scanner) {
                defer { view.release() }
                return Self.parts(of: compared, in: view, stored, conflicts)
            } then: { parts in
                finish(parts)
            }
        } catch {
            finish(nil)
            replica.disk.report(error)
        }
    }

    /// Computes the checksums and counts of the parts of `compared`, whose storage keys are `stored`; nil on a read
    /// error.
    private static func parts(
        of compared: ComparedRange, in view: any EngineSnapshot, _ stored: KeyRange,
        _ conflicts: Conflicts
    ) -> [KeyPart]? {
        var parts = KeyParts(compared)
        var isWhole = true
        do throws(DatabaseError) {
            try view.scan(stored) { key, value in
                guard let record = try? ReplicaStore.record(value, conflicts) else {
                    isWhole = false
                    return false
                }
                let routedKey = Bytes(key[StorageLayout.keyPrefixByteCount...])
                parts.add(routedKey, sum: record.sum(of: routedKey))
                return !parts.isDone
            }
        } catch {
            return nil
        }
        return isWhole ? parts.parts : nil
    }

    /// Logs the controller's order to hold a quorum shard with this placement (`NodeCommand.Action.hold`).
    func hold(
        _ shard: Shard, _ partitioning: Partitioning, _ id: ReplicaID, _ placement: QuorumPlacement,
        _ policy: QuorumPolicy, isFirst: Bool, _ waiter: Waiter
    ) throws(DatabaseError) {
        guard let replica = replicas[owner: id], !replica.isFailed else {
            throw DatabaseError(.refused, "replica \(id) is not on this node")
        }
        guard replica.core.canPropose else {
            throw DatabaseError(
                .unavailable, "replica \(id) has just started and is not ready; retry shortly")
        }
        let step = RangeStep(
            shard: shard.id, epoch: placement.epoch,
            .hold(shard, partitioning, placement, policy, isFirst: isFirst))
        try propose(step, in: replica, waiter)
    }

    // MARK: Responses

    /// Responds to a quorum request that was applied. `payload` is an encoded `QuorumReply` without its request number.
    func respondToRangeRequest(_ waiter: Waiter, _ payload: UnsafeRawBufferPointer) {
        guard let (requester, number) = removeWaiting(waiter) else { return }
        var reader = ByteReader(payload)
        guard let made = try? QuorumReply(from: &reader) else { return }
        respond(requester, number, made.epoch, made.content)
    }

    /// Responds to a quorum request that failed with `notTaken`. If the request may have been logged
    /// (`.unknownOutcome`), no response is sent, and its sender counts it as lost.
    func respondToRangeRequest(_ waiter: Waiter, error: DatabaseError) {
        guard let (requester, number) = removeWaiting(waiter), error.code != .unknownOutcome else {
            return
        }
        respond(requester, number, .none, .key(.notTaken))
    }

    private func respond(
        _ requester: RangeRequester, _ number: UInt64, _ epoch: Epoch,
        _ content: QuorumReply.Content
    ) {
        let response = QuorumReply(number: number, epoch: epoch, content: content)
        switch requester {
        case .router(let waiter):
            context.times.recordClientWork()
            sessions.session(of: waiter)?.respond(as: .quorumResponses) {
                response.encode(into: &$0)
            }
        case .node(let node):
            context.peers.send(.quorumResponses, to: node) { response.encode(into: &$0) }
        case .local:
            // The requester is still running, so it gets the response in the next turn.
            if ownResponses.isEmpty {
                context.loop.schedule(after: .zero) { [unowned self] in
                    for response in exchange(&ownResponses, with: []) { receive(response) }
                }
            }
            ownResponses.append(response)
        }
    }

    private func removeWaiting(_ waiter: Waiter) -> (requester: RangeRequester, number: UInt64)? {
        waiter.slot == Waiter.rangeSlot ? waiting.removeValue(forKey: waiter.token) : nil
    }

    /// Passes a response to the restore or anti-entropy worker on this node that sent the request.
    func receive(_ response: QuorumReply) {
        if !restores.receive(response) { antiEntropy.receive(response) }
    }

    /// Sends an anti-entropy or restore request to a replica on this node or on `node`.
    private func send(_ request: QuorumRequest, to node: NodeID?) {
        if replicas[owner: request.replica] != nil {
            receive(request, for: .local)
        } else if let node, context.peers.isOpen(node) {
            context.peers.send(.quorumRequests, to: node) { request.encode(into: &$0) }
        } else {
            respond(.local, request.number, .none, .key(.notTaken))
        }
    }

    // MARK: Maintenance

    func tick(_ witness: NodeWitness) {
        for replica in replicas.owners where !replica.isFailed {
            if replica.core.role == .follower, !witness.awaitsController(replica.id) {
                replica.step(.nominate(replica.core.term.next()))
            }
            guard replica.core.canPropose, !replica.store.engine.isStalled else { continue }
            do throws(DatabaseError) {
                try replica.store.forgetDeletes(count: 100)
            } catch {
                replica.disk.report(error)
            }
            countNewPart(of: replica)
        }
        antiEntropy.tick()
    }

    private func countNewPart(of replica: GroupReplica) {
        guard let (shard, range) = replica.store.ranges?.nextCount(),
            let held = replica.store.ranges?[shard]
        else { return }
        // Count the whole range as one part.
        count(ComparedRange(range: range, bits: 65), of: held, in: replica) { parts in
            guard let parts, !replica.isFailed else { return }
            do throws(DatabaseError) {
                try replica.store.finishCount(shard, range, parts[0])
            } catch {
                replica.disk.report(error)
            }
        }
    }
}

extension QuorumRequest.Content {
    var mayChange: Bool {
        switch self {
        case .key(_, .ask), .step(.tell), .compare, .kept, .page: false
        case .key, .step, .copies, .fill, .refill: true
        }
    }

    /// Whether the request needs disk space. Deletes are always accepted.
    fileprivate var needsSpace: Bool {
        switch self {
        case .key(_, .store(let record, _)): !record.values.isEmpty
        case .key(_, .put(let value, _)): value != nil
        case .copies(let entries), .fill(let entries, _, _), .refill(let entries, _):
            !entries.isEmpty
        default: false
        }
    }
}
