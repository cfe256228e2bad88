// The coordinator's side of one read, write or repair of one key.
//
// All of them are the same two steps, after Attiya, Bar-Noy and Dolev ("Sharing memory robustly in message-passing
// systems", 1995): ask some owners what they hold, then store on enough of them what is to be held.

import KVBase

/// A quorum read, write or repair of one key, which runs until `isOver`. After reporting its outcome, a write continues
/// until every owner has the record, or a hint replica holds it for the owners.
public struct QuorumOperation: Sendable {
    public enum Goal: Hashable, Sendable {
        case read
        /// A write with `CONFLICTS LAST`. Nil deletes the key.
        case write(Bytes?)
        /// A write with `CONFLICTS KEEP`; nil deletes. `context` is a read's `QuorumRecord.marks`.
        case put(Bytes?, context: [Sequencer])
        /// Merges the records that these replicas have for the key, and stores the result on each of them.
        case repair([ReplicaID])
    }

    public enum Outcome: Hashable, Sendable {
        /// A read's result. It has no record if the key was never written, or if its tombstone is old enough to be
        /// purged.
        case read(KeyState)
        case written(Sequencer)
        case repaired
        /// Too few replicas responded, and nothing was written.
        case unavailable
        /// Some replica may have the write, which may take effect later or never.
        case unknown
        case refused(DatabaseError)
    }

    public enum Effect: Hashable, Sendable {
        case send(KeyRequest, to: ReplicaID)
        /// The outcome, which is emitted exactly once.
        case finished(Outcome)
    }

    /// Issues the sequencers of a coordinator's writes. All its operations share one clock, which
    /// puts a number unique to this process into each sequencer, so none repeats.
    public struct Clock: Sendable {
        var sequencers: SequencerClock
        /// The wall-clock time, in nanoseconds since 1970.
        public var wallClock: UInt64 = 0

        public init(number: NodeID) { sequencers = SequencerClock(node: number) }
    }

    private enum Phase {
        /// Asks owners for the current record. A put first asks one owner to apply it.
        case asking
        /// Sends `record`, which is non-nil in this phase, to the replicas that lack it.
        case storing
        case over
    }

    private struct Response {
        var replica: ReplicaID
        var holding: KeyState
        var sealed: Sequencer
        var isBare: Bool
    }

    public let goal: Goal
    /// The number of consecutive writes of the key that this operation stands for. It reserves that many sequencers,
    /// and uses the last.
    private let count: UInt32
    private let policy: QuorumPolicy
    private let patience: Nanoseconds
    private let deadline: Instant
    private var placement: QuorumPlacement
    private var phase = Phase.asking
    /// How many times the current phase has sent its requests.
    private var attempts = 0
    /// When to retry the silent replicas, and to ask further ones as well.
    public private(set) var wakeAt: Instant
    private var responses: [Response] = []
    private var availability: OwnerAvailability
    private var record: QuorumRecord?
    /// The write's sequencer, or nil until it has one.
    private var sequencer: Sequencer?
    /// Whether the key had a value when the write was decided. Concurrent writes may both see none.
    public private(set) var hadValue = false
    /// The owner that was asked to apply the put and has not responded. No other is asked
    /// meanwhile, because a late duplicate would bring back a value that was replaced since.
    private var putOwner: ReplicaID?
    private var putAttempts = 0
    /// The replicas that have `record`, or a newer version, on disk in this epoch.
    private var holders: [ReplicaID] = []
    private var hasResponded = false
    /// The replicas that have no disk space for the record.
    private var full: [ReplicaID] = []
    public private(set) var lackOfSpace: DatabaseError?

    /// Creates the operation; its first `tick` sends the first messages. A write may stand for
    /// `count` consecutive writes of the key, of which it is the last.
    public init(
        _ goal: Goal, count: UInt32 = 1, policy: QuorumPolicy, placement: QuorumPlacement,
        patience: Nanoseconds, deadline: Instant, now: Instant
    ) {
        self.goal = goal
        self.count = count
        self.policy = policy
        self.placement = placement
        self.patience = patience
        self.deadline = deadline
        availability = OwnerAvailability(policy: policy, patience: patience)
        wakeAt = now
    }

    public var isOver: Bool { phase == .over }
    /// The placement epoch that the operation's messages carry.
    public var epoch: Epoch { placement.epoch }

    /// The replicas that a repair is waiting for.
    var missing: [ReplicaID] {
        let heard = record == nil ? responses.map(\.replica) : holders
        return targets.filter { !heard.contains($0) }
    }

    // MARK: Events

    public mutating func tick(now: Instant, into effects: inout [Effect]) {
        guard phase != .over, now >= wakeAt else { return }
        guard now < deadline else {
            finish(mayHaveWritten ? .unknown : .unavailable, into: &effects)
            phase = .over
            return
        }
        if attempts > 0, policy.isSloppy, availability.didTimeOut(owners: placement.owners) {
            reconsiderHintReplicas(into: &effects)
            guard phase != .over else { return }
        }
        send(now: now, into: &effects)
    }

    /// Reevaluates the quorum after an owner has timed out, since hint replicas may now count toward it. In the asking
    /// phase, drops their responses so that they are asked again.
    private mutating func reconsiderHintReplicas(into effects: inout [Effect]) {
        if case .repair = goal { return }
        guard phase == .asking else { return settle(into: &effects) }
        // They are asked again, and their new responses lead to a decision.
        let hintReplicas = placement.hintReplicas
        responses.removeAll { hintReplicas.contains($0.replica) }
    }

    /// Switches to `placement` if its epoch is newer, discards the responses so far, and sends the requests again. A
    /// repair fails with `.unavailable` instead, and an operation that has reported its outcome just ends.
    public mutating func setPlacement(
        _ placement: QuorumPlacement, now: Instant, into effects: inout [Effect]
    ) {
        guard placement.epoch > self.placement.epoch, phase != .over else { return }
        self.placement = placement
        responses = []
        holders = []
        full = []
        availability.reset()
        if hasResponded {
            phase = .over
        } else if case .repair = goal {
            finish(.unavailable, into: &effects)
            phase = .over
        } else if case .write = goal, phase == .storing {
            enter(.storing, now: now, into: &effects)
        } else {
            // Only records that owners of this epoch hold may be copied, so ask again.
            enter(.asking, now: now, into: &effects)
        }
    }

    /// Handles a replica's response. `epoch` is the request's epoch. `hasOtherEpoch` means that the replica reports a
    /// different epoch.
    public mutating func receive(
        _ reply: KeyReply, from replica: ReplicaID, epoch: Epoch, hasOtherEpoch: Bool = false,
        clock: inout Clock, now: Instant, into effects: inout [Effect]
    ) {
        var reply = reply
        if case .refused(let error) = reply, error.code == .overloaded {
            reply = .notTaken
            lackOfSpace = error
            if !full.contains(replica) { full.append(replica) }
            if let outcome = outcomeWithoutSpace(error, at: replica) {
                finish(outcome, into: &effects)
                phase = .over
                return
            }
        }
        if putOwner == replica, phase == .asking {
            receivePutReply(reply, epoch: epoch, now: now, into: &effects)
            return
        }
        guard epoch == placement.epoch else { return }
        switch (phase, reply) {
        case (.asking, .holding(let holding, let sealed, let isBare)):
            availability.didSucceed(at: replica)
            guard !responses.contains(where: { $0.replica == replica }) else { return }
            responses.append(
                Response(replica: replica, holding: holding, sealed: sealed, isBare: isBare))
            decide(clock: &clock, now: now, into: &effects)
        case (.storing, .stored):
            availability.didSucceed(at: replica)
            guard !holders.contains(replica) else { return }
            holders.append(replica)
            settle(into: &effects)
        case (.asking, .notTaken), (.storing, .notTaken):
            availability.didRefuse(at: replica, hasOtherEpoch: hasOtherEpoch, now: now)
            if attempts == 1 {
                // Another replica must take the request, so ask it at once.
                send(now: now, into: &effects)
            } else if policy.isSloppy, phase == .asking {
                // Hint replicas that have already responded may count now.
                decide(clock: &clock, now: now, into: &effects)
            } else if policy.isSloppy {
                settle(into: &effects)
            }
        default: return
        }
    }

    // MARK: Asking

    private mutating func receivePutReply(
        _ reply: KeyReply, epoch: Epoch, now: Instant, into effects: inout [Effect]
    ) {
        switch reply {
        case .put(let record, let sequencer):
            self.sequencer = sequencer
            hadValue = knewValues || record.values.contains { $0.sequencer != sequencer }
            if epoch == placement.epoch, let putOwner {
                store(record, heldBy: [putOwner], now: now, into: &effects)
            } else {
                enter(.asking, now: now, into: &effects)
            }
        case .notTaken:
            putOwner = nil
            // Try each owner once, and then all of them again after the timeout.
            if putAttempts % placement.readers.count != 0 { send(now: now, into: &effects) }
            return
        case .refused(let error):
            finish(.refused(error), into: &effects)
            phase = .over
        case .holding, .stored: return
        }
        putOwner = nil
    }

    private mutating func decide(
        clock: inout Clock, now: Instant, into effects: inout [Effect]
    ) {
        let replicas = responses.map(\.replica)
        switch goal {
        case .read:
            guard isEnough(replicas, of: [placement.readers], \.reads) else { return }
            guard let held = mergedResponses() else {
                // The responses differ, and some lack their values.
                responses.removeAll(where: \.isBare)
                // A difference is no outage, so hint nodes need not be asked.
                send(asksOwnersOnly: true, now: now, into: &effects)
                return
            }
            guard let record = held.record else {
                finish(.read(held), into: &effects)
                phase = .over
                return
            }
            let holders = responses.filter { $0.holding.covers(record) }.map(\.replica)
            store(record, heldBy: holders, now: now, into: &effects)
        case .write(let value):
            guard isEnough(replicas, of: [placement.readers], \.reads) else { return }
            var held = responses[0].holding
            for response in responses {
                clock.sequencers.observe(response.sealed)
                clock.sequencers.observe(response.holding.floor)
                clock.sequencers.observe(response.holding.record?.newest ?? .zero)
                held.merge(response.holding)
            }
            hadValue = held.record?.values.isEmpty == false
            let first = clock.sequencers.issue(count, wallClock: clock.wallClock)
            let sequencer = first.advanced(by: count - 1)
            self.sequencer = sequencer
            let record = QuorumRecord(sequencer, value: value)
            store(record, heldBy: [], now: now, into: &effects)
        case .put:
            // The placement changed after an owner applied the put, so an owner of the new one must
            // have it.
            guard let sequencer, let record = mergedResponses()?.record, record.covers(sequencer)
            else { return }
            let holders = responses.filter { $0.holding.covers(record) }.map(\.replica)
            store(record, heldBy: holders, now: now, into: &effects)
        case .repair(let members):
            guard members.allSatisfy(replicas.contains), let held = mergedResponses() else {
                return
            }
            let holders = responses.filter { $0.holding.record == held.record }.map(\.replica)
            guard let record = held.record, holders.count < members.count else {
                finish(.repaired, into: &effects)
                phase = .over
                return
            }
            store(record, heldBy: holders, now: now, into: &effects)
        }
    }

    /// Merges the responses into one record. Returns nil if some responses lack their values and
    /// not all describe the same record.
    private func mergedResponses() -> KeyState? {
        let whole = responses.filter { !$0.isBare }
        guard var merged = whole.first?.holding else { return nil }
        for response in whole.dropFirst() { merged.merge(response.holding) }
        for response in responses where response.isBare {
            guard response.holding.record?.marks == merged.record?.marks else { return nil }
            merged.floor = max(merged.floor, response.holding.floor)
        }
        return merged
    }

    // MARK: Storing

    private mutating func store(
        _ record: QuorumRecord, heldBy holders: [ReplicaID], now: Instant,
        into effects: inout [Effect]
    ) {
        self.record = record
        self.holders = holders
        phase = .storing
        settle(into: &effects)
        if phase == .storing { enter(.storing, now: now, into: &effects) }
    }

    private mutating func settle(into effects: inout [Effect]) {
        let hasAll = targets.allSatisfy(holders.contains)
        switch goal {
        case .read:
            guard isEnough(holders, of: placement.sets, \.visibilityQuorum) else { return }
            finish(.read(KeyState(record: record, floor: .zero)), into: &effects)
            phase = .over
        case .write, .put:
            if let sequencer, isEnough(holders, of: placement.sets, \.writes) {
                finish(.written(sequencer), into: &effects)
            }
            let isKept = placement.hintReplicas.contains { holders.contains($0) }
            if hasAll || (hasResponded && isKept) { phase = .over }
        case .repair:
            guard hasAll else { return }
            finish(.repaired, into: &effects)
            phase = .over
        }
    }

    // MARK: Helpers

    private func isEnough(
        _ replicas: [ReplicaID], of sets: [[ReplicaID]], _ needed: (QuorumPolicy) -> Int
    ) -> Bool {
        sets.allSatisfy { set in
            availability.isQuorum(
                replicas, of: set, hintReplicas: placement.hintReplicas,
                needed: needed(policy.among(set.count)))
        }
    }

    /// Returns the outcome of a write after `replica` reported a full disk, or nil as long as
    /// enough other replicas may have space.
    private func outcomeWithoutSpace(_ error: DatabaseError, at replica: ReplicaID) -> Outcome? {
        switch (goal, phase) {
        case (.put, .asking) where putOwner == replica:
            return placement.readers.allSatisfy(full.contains) ? .refused(error) : nil
        case (.write, .storing), (.put, .storing):
            let able = placement.members.filter { holders.contains($0) || !full.contains($0) }
            let spare = policy.isSloppy ? placement.hintReplicas.count(where: able.contains) : 0
            let isPossible = placement.sets.allSatisfy { set in
                set.count(where: able.contains) + spare >= policy.among(set.count).writes
            }
            return isPossible ? nil : .unknown
        default: return nil
        }
    }

    /// The replicas that should have the record in the end: the members of a repair, or else all owners.
    private var targets: [ReplicaID] {
        if case .repair(let members) = goal { return members }
        return placement.owners
    }

    /// Whether the operation is a put with a nonempty context, which means that the client has read earlier versions.
    private var knewValues: Bool {
        if case .put(_, let context) = goal { !context.isEmpty } else { false }
    }

    private var mayHaveWritten: Bool {
        switch goal {
        case .read, .repair: false
        case .write: phase == .storing
        case .put: putOwner != nil || sequencer != nil
        }
    }

    private mutating func finish(_ outcome: Outcome, into effects: inout [Effect]) {
        guard !hasResponded else { return }
        hasResponded = true
        effects.append(.finished(outcome))
    }

    private mutating func enter(_ phase: Phase, now: Instant, into effects: inout [Effect]) {
        self.phase = phase
        attempts = 0
        send(now: now, into: &effects)
    }

    private mutating func send(
        asksOwnersOnly: Bool = false, now: Instant, into effects: inout [Effect]
    ) {
        attempts += 1
        wakeAt = min(now + patience, deadline)
        if phase == .asking {
            if case .put(let value, let context) = goal, sequencer == nil {
                guard putOwner == nil else { return }
                let owner = putCandidates[putAttempts % placement.readers.count]
                putOwner = owner
                putAttempts += 1
                effects.append(.send(.put(value, context: context), to: owner))
                return
            }
            for (request, replica) in readRequests(toOwnersOnly: asksOwnersOnly)
            where !responses.contains(where: { $0.replica == replica }) {
                availability.didSend(to: replica, now: now)
                effects.append(.send(request, to: replica))
            }
        } else if let record {
            var isNew = false
            if case .write = goal { isNew = true }
            for replica in targets + hintReplicas where !holders.contains(replica) {
                availability.didSend(to: replica, now: now)
                effects.append(.send(.store(record, isNew: isNew), to: replica))
            }
        }
    }

    /// The owners to ask to apply a put, in order. An owner that is being replaced comes last: if it left as the only
    /// holder of the put, the outcome could not be determined.
    private var putCandidates: [ReplicaID] {
        guard !placement.isSettled, let staying = placement.sets.last else {
            return placement.readers
        }
        return placement.readers.filter(staying.contains)
            + placement.readers.filter { !staying.contains($0) }
    }

    /// The hint replicas on which to store the record when retrying; empty on the first attempt and for a repair. A
    /// read leaves hints only if the table has sloppy quorums.
    private var hintReplicas: [ReplicaID] {
        switch goal {
        case .repair: []
        case .read: policy.isSloppy && attempts > 1 ? placement.hintReplicas : []
        case .write, .put: attempts > 1 ? placement.hintReplicas : []
        }
    }

    /// Returns the requests for the key's current record: to a read quorum of the nearest owners at first, and to all
    /// readable owners on a retry. With sloppy quorums, a retry also asks hint replicas, unless `toOwnersOnly`. A
    /// repair always asks all its members.
    private func readRequests(toOwnersOnly: Bool) -> [(KeyRequest, ReplicaID)] {
        if case .repair(let members) = goal {
            return members.map { (.ask(withValues: true), $0) }
        }
        // A put asks after a placement change, when only one owner may have it.
        let isFirst = if case .put = goal { false } else { attempts == 1 }
        var asked = placement.readers
        if isFirst {
            asked = Array(asked.prefix(policy.reads))
        } else if policy.isSloppy, !toOwnersOnly {
            asked += placement.hintReplicas
        }
        return asked.map { replica in
            // Only one replica sends the value at first. The others do if their records differ.
            let withValues =
                switch goal {
                case .read: !isFirst || replica == asked[0]
                case .write: false
                case .put, .repair: true
                }
            return (.ask(withValues: withValues), replica)
        }
    }
}
