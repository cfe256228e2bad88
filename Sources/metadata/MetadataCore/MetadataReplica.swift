// One controller's copy of the metadata: the replication core, the state that its log adds up to, and
// the requests that wait.
//
// Deterministic like the core below it: events in, effects out, time an argument. Comparisons are
// made when an entry is applied, so every copy decides alike; only the leader responds to requests.

import KVBase
import ReplicationCore

public enum MetadataReplicaEvent: Sendable {
    /// An event for the Raft core. Snapshots arrive through `installed` instead.
    case replication(Event)
    /// Submits commands, each of which gets one response. All responses, including those of reads and keep-alives, are
    /// delivered in the order of submission.
    case submit([(token: UInt64, command: MetadataCommand)])
    /// A linearizable read barrier. It completes with `.done` once the state includes every command submitted before
    /// it, and every command that any leader acknowledged before it was requested.
    case read(token: UInt64)
    case keepAlive(token: UInt64, LeaseID)
    /// A snapshot from the leader `from` has been stored durably here, and replaces the state unless it is outdated.
    case installed(MetadataImage, from: ReplicaID)
    /// A new controller has confirmed that it stored this replica ID on its disk.
    case welcomed(ReplicaID)
}

/// The effects of a step, which must be performed in the order of the fields.
public struct MetadataEffects: Sendable {
    public var persists: [Persist] = []
    public var messages: [(to: ReplicaID, message: Message)] = []
    /// The followers that need a snapshot. The caller sends one to each, and then reports `.snapshotSent`.
    public var snapshotsNeeded: [ReplicaID] = []
    /// The events of the revisions that this step applied.
    public var events: [MetadataEvent] = []
    public var responses: [(token: UInt64, result: Result<MetadataResponse, MetadataError>)] = []
    /// Whether a snapshot replaced the whole state, in which case there are no events for what changed.
    public var isStateReplaced = false
    /// The new controllers that must be sent their replica ID. Set only while this leader holds its lease, so that no
    /// other leader can exist.
    public var welcomes: [ControllerMember] = []
    /// Whether the role, the term, the known leader or `isServing` changed.
    public var roleChanged = false
    /// Set if the log holds an entry that this program cannot read. The replica must then stop.
    public var failure: DatabaseError?

    public init() {}
}

/// One controller's replica of the metadata group.
public struct MetadataReplica: Sendable {
    /// The group ID of the controllers' only Raft group.
    public static let group = GroupID(1)
    /// The most requests that may be pending.
    public static let pendingMax = 100_000
    /// If log entries are waiting and none is applied for this long, the replica counts as stalled.
    private static let standstillMax = Nanoseconds.seconds(2)

    enum Wait: Sendable {
        case unproposed(Bytes)
        case entry(LogIndex, Term)
        /// The read has not been passed to the Raft core yet.
        case unasked
        /// The read was passed to the core, and must see at least this index.
        case asked(LogIndex)
        /// The read may complete once this index is applied.
        case readable(LogIndex)
        case ended(Result<MetadataResponse, MetadataError>)
    }

    struct Pending: Sendable {
        var token: UInt64
        var wait: Wait
    }

    public internal(set) var core: Replica
    public internal(set) var image: MetadataImage
    /// The requests without a response, in the order of submission.
    var pending: [Pending] = []
    /// The term in which this replica leads and accepted the `pending` requests, or `none` if it does not lead.
    var leadingTerm = Term.none
    var servingTerm = Term.none
    /// The leases whose end has been proposed but not applied.
    var endingLeases: [LeaseID] = []
    var memberships = MembershipWork()
    /// The index of the last applied entry, and the last time at which that index advanced or no entry was waiting.
    /// `isStalled` measures from that time.
    private var newest: (applied: LogIndex, at: Instant)

    /// Creates a replica from its latest snapshot, `image`, and from the Raft state and later entries recovered from
    /// its log, `restored`.
    public init(
        id: ReplicaID, image: MetadataImage, restored: RestoredState, tuning: Tuning,
        seed: UInt64, now: Instant
    ) {
        self.image = image
        newest = (image.position.index, now)
        core = Replica(
            group: Self.group, id: id, tuning: tuning, restored: restored, seed: seed, now: now)
    }

    /// The Raft timeouts of the metadata group. The election timeout is short because, unlike in data groups, no
    /// controller nominates a new leader. Pre-votes and leases keep a late heartbeat from deposing a healthy leader.
    public static var tuning: Tuning {
        var tuning = Tuning()
        tuning.fallbackElectionTimeout = .milliseconds(400)
        // Brief leases gain nothing, since no voter campaigns before a full promise ends.
        tuning.briefLeaseDuration = tuning.leaseDuration
        return tuning
    }

    public var id: ReplicaID { core.id }
    public var isLeader: Bool { core.role == .leader }
    /// Whether this replica leads, and has applied everything that earlier leaders committed.
    public var isServing: Bool { isLeader && servingTerm == core.term }

    /// Returns whether this replica is a serving leader and holds its lease at `now`. No other leader can exist then,
    /// so its state is authoritative.
    public func isAlone(at now: Instant) -> Bool { isServing && core.holdsLease(at: now) }

    /// Whether applying has stalled, because entries are not durable here or on a majority.
    public func isStalled(at now: Instant) -> Bool { now - newest.at > Self.standstillMax }

    /// Discards history kept for watches. This is local to the replica.
    public mutating func compactHistory(below revision: Revision) {
        image.state.compact(below: revision)
    }

    public mutating func step(
        _ event: MetadataReplicaEvent, now: Instant, into effects: inout MetadataEffects
    ) {
        let wasServing = isServing
        recordApplied(now: now)
        switch event {
        case .replication(let event):
            run(event, now: now, into: &effects)
            recordApplied(now: now)
            // The followers store what this leader's disk does not, so one of them should lead.
            if isLeader, isStalled(at: now), core.commit > newest.applied {
                run(.stepDown, now: now, into: &effects)
            }
        case .submit(let requests):
            for (token, command) in requests { submit(token, command, into: &effects) }
        case .read(let token): add(Pending(token: token, wait: .unasked), into: &effects)
        case .keepAlive(let token, let lease):
            add(Pending(token: token, wait: .ended(keepAlive(lease, now: now))), into: &effects)
        case .installed(let image, let from):
            install(image, from: from, now: now, into: &effects)
        case .welcomed(let replica):
            if isServing, image.roster[replica]?.isJoined == false {
                propose([.joined(replica)], now: now, into: &effects)
            }
        }
        settle(now: now, into: &effects)
        if case .replication(.tick) = event, isServing {
            endLeases(now: now, into: &effects)
            workOnMembership(now: now, into: &effects)
            settle(now: now, into: &effects)
        }
        if wasServing != isServing { effects.roleChanged = true }
    }

    private mutating func recordApplied(now: Instant) {
        let applied = image.position.index
        if applied != newest.applied || applied == core.lastPosition.index {
            newest = (applied, now)
        }
    }

    // MARK: Requests

    private mutating func submit(
        _ token: UInt64, _ command: MetadataCommand, into effects: inout MetadataEffects
    ) {
        let payload = command.encoded()
        let wait: Wait =
            payload.count <= Limits.transactionBytesMax
            ? .unproposed(payload)
            : .ended(
                .failure(
                    .failed(
                        DatabaseError(
                            .tooLarge,
                            "a metadata transaction can have at most "
                                + "\(Limits.transactionBytesMax) bytes, not \(payload.count)"))))
        add(Pending(token: token, wait: wait), into: &effects)
    }

    private mutating func add(_ request: Pending, into effects: inout MetadataEffects) {
        guard pending.count < Self.pendingMax else {
            effects.responses.append(
                (
                    request.token,
                    .failure(
                        .failed(
                            DatabaseError(
                                .overloaded, "too many metadata requests are queued; retry later"))
                    )
                ))
            return
        }
        pending.append(request)
    }

    private mutating func keepAlive(
        _ lease: LeaseID, now: Instant
    ) -> Result<MetadataResponse, MetadataError> {
        guard isServing else { return .failure(.failed(notLeading)) }
        guard !endingLeases.contains(lease), image.state.keepAlive(lease, now: now) else {
            return .failure(.leaseNotFound(lease))
        }
        return .success(.done)
    }

    /// The `unavailable` error for a request that was not executed because this replica does not lead. It names the
    /// leader, if known.
    var notLeading: DatabaseError {
        guard let leader = image.roster[core.leader] else {
            return DatabaseError(.unavailable, "this controller does not lead the metadata group")
        }
        return DatabaseError(
            .unavailable,
            "this controller does not lead the metadata group; \(leader.name) does")
    }

    private static let outcomeUnknown = DatabaseError(
        .unknownOutcome, "the leader of the metadata group changed before the request completed")

    // MARK: The core

    /// Passes an event to the Raft core, and handles its effects.
    mutating func run(_ event: Event, now: Instant, into effects: inout MetadataEffects) {
        var out = Effects()
        core.step(event, now: now, into: &out)
        effects.persists.append(contentsOf: out.persists)
        effects.messages.append(contentsOf: out.messages)
        effects.snapshotsNeeded.append(contentsOf: out.snapshotsNeeded)
        if out.roleChanged { effects.roleChanged = true }
        if let proposed = out.proposed { logged(proposed) }
        for (token, index) in out.readsReady { readReady(token, index) }
        for (token, refusal) in out.readsRefused { readRefused(token, refusal) }
        for (token, error) in out.membershipOutcomes {
            memberships.ended(token, error, now: now)
        }
        guard !out.committed.isEmpty else { return }
        for entry in out.committed where effects.failure == nil {
            apply(entry, now: now, into: &effects)
        }
        run(.applied(image.position.index), now: now, into: &effects)
    }

    private mutating func apply(
        _ entry: LogEntry, now: Instant, into effects: inout MetadataEffects
    ) {
        do throws(DatabaseError) {
            switch entry.kind {
            case .noop: break
            case .membership: image.membership = try Membership.decode(entry.payload)
            case .command:
                let command = try MetadataCommand.decode(entry.payload)
                let (result, event) = image.apply(command, now: now)
                if case .endLease(let lease) = command { endingLeases.removeAll { $0 == lease } }
                if let event { effects.events.append(event) }
                respond(entry, result)
            }
            image.position = LogPosition(index: entry.index, term: entry.term)
        } catch {
            effects.failure = DatabaseError(
                .storageFailed,
                "metadata log entry \(entry.index) cannot be read: \(error.message)")
        }
    }

    private mutating func respond(
        _ entry: LogEntry, _ result: Result<MetadataResponse, MetadataError>
    ) {
        for position in pending.indices {
            guard case .entry(let index, let term) = pending[position].wait else { continue }
            if index == entry.index, term == entry.term { pending[position].wait = .ended(result) }
            // Requests are logged in order, so only the first that waits for an entry can match.
            return
        }
    }

    private mutating func install(
        _ image: MetadataImage, from: ReplicaID, now: Instant, into effects: inout MetadataEffects
    ) {
        let isNeeded = core.needsSnapshot(at: image.position)
        if isNeeded {
            self.image = image
            effects.isStateReplaced = true
        }
        run(
            .snapshotInstalled(
                position: image.position, membership: image.membership, from: from), now: now,
            into: &effects)
    }

    // MARK: Leading

    /// Advances the pending requests after a step of the core: proposes, reads, fails or responds.
    private mutating func settle(now: Instant, into effects: inout MetadataEffects) {
        if leadingTerm != .none, !isLeader || leadingTerm != core.term { failAll() }
        if isLeader {
            if leadingTerm == .none {
                leadingTerm = core.term
                image.state.restartLeases(now: now)
                endingLeases.removeAll()
                memberships = MembershipWork()
            }
            if core.canPropose {
                servingTerm = core.term
                proposePending(now: now, into: &effects)
            }
        } else if !pending.isEmpty {
            failAll()
        }
        deliver(into: &effects)
    }

    private mutating func failAll() {
        leadingTerm = .none
        for index in pending.indices {
            switch pending[index].wait {
            case .ended: break
            case .entry: pending[index].wait = .ended(.failure(.failed(Self.outcomeUnknown)))
            default: pending[index].wait = .ended(.failure(.failed(notLeading)))
            }
        }
    }

    private mutating func proposePending(now: Instant, into effects: inout MetadataEffects) {
        let payloads = pending.compactMap { request -> Bytes? in
            guard case .unproposed(let payload) = request.wait else { return nil }
            return payload
        }
        if !payloads.isEmpty { run(.propose(payloads), now: now, into: &effects) }
        guard isLeader else { return }
        for index in pending.indices {
            guard case .unasked = pending[index].wait else { continue }
            pending[index].wait = .asked(core.lastPosition.index)
            run(.read(token: pending[index].token), now: now, into: &effects)
            guard isLeader else { return }
        }
    }

    /// Proposes commands that the replica issues itself, for which no request waits. Drops them if the replica cannot
    /// propose now, or if a request has yet to be proposed.
    mutating func propose(
        _ commands: [MetadataCommand], now: Instant, into effects: inout MetadataEffects
    ) {
        guard core.canPropose, !pending.contains(where: \.isUnproposed) else { return }
        run(.propose(commands.map { $0.encoded() }), now: now, into: &effects)
    }

    /// Assigns the log positions of the entries just proposed to the requests that were not proposed before, in order.
    /// The replica proposes its own commands only while there are no such requests, so the entries cannot be confused.
    private mutating func logged(_ proposed: (term: Term, first: LogIndex, count: Int)) {
        var index = proposed.first
        for position in pending.indices where pending[position].isUnproposed {
            pending[position].wait = .entry(index, proposed.term)
            index = index.next()
        }
    }

    private mutating func readReady(_ token: UInt64, _ index: LogIndex) {
        guard let position = pending.firstIndex(where: { $0.token == token }),
            case .asked(let barrier) = pending[position].wait
        else { return }
        pending[position].wait = .readable(max(index, barrier))
    }

    private mutating func readRefused(_ token: UInt64, _ refusal: ReadRefusal) {
        guard let index = pending.firstIndex(where: { $0.token == token }) else { return }
        pending[index].wait =
            refusal == .notReady ? .unasked : .ended(.failure(.failed(notLeading)))
    }

    /// Delivers the responses that are ready, in order of submission.
    private mutating func deliver(into effects: inout MetadataEffects) {
        var count = 0
        scan: while count < pending.count {
            switch pending[count].wait {
            case .ended(let result): effects.responses.append((pending[count].token, result))
            case .readable(let index) where index <= image.position.index:
                effects.responses.append((pending[count].token, .success(.done)))
            default: break scan
            }
            count += 1
        }
        pending.removeFirst(count)
    }

    private mutating func endLeases(now: Instant, into effects: inout MetadataEffects) {
        let expired = image.state.expiredLeases(now: now).filter { !endingLeases.contains($0) }
        guard !expired.isEmpty, core.canPropose, !pending.contains(where: \.isUnproposed) else {
            return
        }
        endingLeases += expired
        propose(expired.map { .endLease($0) }, now: now, into: &effects)
    }
}

extension MetadataReplica.Pending {
    var isUnproposed: Bool {
        if case .unproposed = wait { return true }
        return false
    }
}
