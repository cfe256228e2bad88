// Anti-entropy for one shard: populates new owners, delivers hints, finds differences between
// owners and purges tombstones.

import KVBase

/// Repairs the replicas of a quorum shard, one job at a time, retrying each request until it gets a
/// response. Several workers may serve one shard. A successor restarts an interrupted job, but
/// resumes a copy to a new owner.
public struct AntiEntropyWorker: Sendable {
    public struct Tuning: Sendable {
        /// The pause before a request to an unresponsive replica is repeated.
        public var retryDelay = Nanoseconds.seconds(1)
        /// A job is abandoned after this long without progress.
        public var silenceMax = Nanoseconds.seconds(10)
        /// The time between two attempts to deliver the hints of the same hint replica to the owners.
        public var hintsInterval = Nanoseconds.seconds(10)
        /// The time between two comparisons of the owners.
        public var roundInterval = Nanoseconds.seconds(120)
        /// The time between comparisons while an owner is connected but does not respond.
        public var retryInterval = Nanoseconds.seconds(30)
        /// The delay before an owner that is reachable again is compared with the others, so that routers can reconnect
        /// to it first.
        public var returnTime = Nanoseconds.seconds(3)
        /// The minimum age at which a tombstone is purged. It exceeds the age of any write in flight.
        public var deleteAge = Nanoseconds.seconds(60)
        /// The most keys that are repaired at a time.
        public var repairingMax = 64

        public init() {}
    }

    public enum Effect: Hashable, Sendable {
        case send(QuorumRequest)
        /// A key that differed between owners was repaired.
        case repaired
        /// A hinted key has been delivered to all owners.
        case delivered
        /// The joining owner now has all records that the other owners have.
        case filled
        /// A comparison has finished: the owners were equal, or have been repaired.
        case compared
    }

    private enum Purpose: Equatable {
        case fill
        case open(ReplicaID)
        case deliver(from: ReplicaID)
        /// Compares these owners, and may purge tombstones.
        case compare([ReplicaID])
    }

    private struct PendingRequest {
        var number: UInt64
        var replica: ReplicaID
        var content: QuorumRequest.Content
        var askedAt: Instant
        /// The key whose repair sent this request, if any.
        var repairing: Bytes?
    }

    private struct KeyRepair {
        var kept: HintedKey
        var operation: QuorumOperation
    }

    private struct Job {
        let purpose: Purpose
        var progressAt: Instant
        var round: RangeRound?
        /// The bulk copy to a joining owner, which precedes the first comparison with it.
        var copy: RangeCopy?
        var comparison: RangeComparison?
        var pendingRequests: [PendingRequest] = []
        /// The keys that wait for repair, with the versions (`marks`) that a hint replica holds for
        /// them.
        var due: [HintedKey] = []
        var repairing: [KeyRepair] = []
        /// The last key that the hint replica examined when listing its hinted keys. Nil before the first request, and
        /// once the listing is complete.
        var lastHintKey: Bytes?
        /// Whether the hint replica has listed all its hinted keys.
        var hasAllHints = false

        /// The replicas whose responses the job still lacks.
        var missing: [ReplicaID] {
            if let first = repairing.first { return first.operation.missing }
            return comparison?.waiting ?? round?.waiting ?? []
        }
    }

    public let shard: ShardID
    private let range: KeyRange
    private let policy: QuorumPolicy
    private let tuning: Tuning
    private var placement: QuorumPlacement
    private var job: Job?
    private var lastNumber: UInt64 = 0
    /// The hint replicas that this worker has enabled to accept new writes in this epoch.
    private var opened: [ReplicaID] = []
    private var hintsAt = Instant.origin
    private var rounds: RoundSchedule
    /// The placement's hint replicas, starting with the one that has waited longest for a job.
    private var hintReplicaQueue: [ReplicaID]
    /// A counter that rotates the choice of source owners, so that each retry of a job starts with another one.
    private var turn = 0
    /// The time of the latest sample, and the sequencer of the newest tombstone at that time. `oldDelete` is the
    /// sequencer from the previous sample, at least `deleteAge` older; tombstones up to it may be purged.
    private var sampled: (at: Instant, delete: Sequencer)
    private var oldDelete = Sequencer.zero
    /// Whether the joining owner has received all records of the other owners.
    public private(set) var isFilled = false

    // The rate limit, set by the caller before each event. Nothing is copied, repaired or compared
    // before this time.
    public var throttledUntil = Instant.origin
    /// The approximate size of a page of copied records.
    public var pageBytes = 64 << 10
    /// Whether the rate limit has paused the worker, which then needs a `tick` when the pause ends.
    public var isThrottled: Bool { throttledSince != nil }
    private var throttledSince: Instant?

    public init(
        of range: KeyRange, _ shard: ShardID, policy: QuorumPolicy, placement: QuorumPlacement,
        tuning: Tuning = Tuning(), now: Instant
    ) {
        self.range = range
        self.shard = shard
        self.policy = policy
        self.placement = placement
        self.tuning = tuning
        hintReplicaQueue = placement.hintReplicas
        sampled = (now, .zero)
        rounds = RoundSchedule(placement, tuning: tuning, now: now)
    }

    public var epoch: Epoch { placement.epoch }
    /// The replicas that are down or unresponsive, or that have returned and have not been compared with the others
    /// since.
    public var silent: [ReplicaID] { rounds.awaited }

    // MARK: Events

    /// Switches to `placement` and abandons the current job. Does nothing unless its epoch is newer.
    public mutating func setPlacement(_ placement: QuorumPlacement) {
        guard placement.epoch > self.placement.epoch else { return }
        self.placement = placement
        rounds.setPlacement(placement, interrupted: compared != nil)
        job = nil
        throttledSince = nil
        opened = []
        hintReplicaQueue = placement.hintReplicas
        isFilled = false
    }

    /// Records the replicas that are unreachable, or whose connection broke since the last call. Abandons a comparison
    /// or a copy to a joining owner if one of them is a compared owner or the joining owner.
    public mutating func setUnreachable(_ replicas: [ReplicaID], now: Instant) {
        rounds.miss(replicas, now: now)
        // An owner that returns before the comparison ends would wrongly count as compared.
        if compared?.contains(where: replicas.contains) == true {
            job = nil
            rounds.fail(for: [], now: now)
        }
        // The joining owner may return with fewer records than it was sent. Once it agrees to the
        // floor, those would count as deleted.
        if let joiningOwner = placement.joiningOwner, replicas.contains(joiningOwner) {
            job = nil
            isFilled = false
        }
    }

    /// The owners that the current job compares; nil if no comparison is running.
    private var compared: [ReplicaID]? {
        if case .compare(let owners) = job?.purpose { owners } else { nil }
    }

    /// Starts the jobs that are due, and retries requests. `newestDelete` is the sequencer of the newest tombstone that
    /// some owner has not purged.
    public mutating func tick(
        newestDelete: Sequencer, now: Instant, into effects: inout [Effect]
    ) {
        endThrottling(now: now)
        if now - sampled.at >= tuning.deleteAge {
            oldDelete = sampled.delete
            sampled = (now, newestDelete)
        }
        if let job, now - job.progressAt > tuning.silenceMax { abandon(job, now: now) }
        if job == nil { begin(now: now) }
        guard job != nil else { return }
        for key in (job?.repairing ?? []).map(\.kept.key) {
            step(key, now: now, into: &effects) { operation, _, wanted in
                operation.tick(now: now, into: &wanted)
            }
        }
        proceed(now: now, into: &effects)
    }

    /// Handles a replica's response to an `Effect.send`, and continues the job. Pass `.notTaken` if the request could
    /// not be sent.
    public mutating func receive(
        _ response: QuorumReply, now: Instant, into effects: inout [Effect]
    ) {
        guard let index = job?.pendingRequests.firstIndex(where: { $0.number == response.number }),
            let question = job?.pendingRequests[index]
        else { return }
        switch (question.content, response.content) {
        case (.key, .key(let reply)):
            job?.pendingRequests.remove(at: index)
            receiveRepairReply(reply, to: question, now: now, into: &effects)
        case (.fill, .cursor(let cursor)):
            forget(question, now: now)
            job?.copy?.resume(at: cursor)
        // The request is repeated after its timeout.
        case (_, .key): return
        case (.page(let request), .page(let page)):
            forget(question, now: now)
            job?.copy?.answered(request, page, by: question.replica)
        case (.step(let step), .floors(let floors)):
            job?.round?.didComplete(step, by: question.replica, floors)
            forget(question, now: now)
        case (.compare(let compared), .parts(let parts)):
            job?.comparison?.answered(compared, parts, by: question.replica)
            forget(question, now: now)
            if job?.due.isEmpty == true, job?.repairing.isEmpty == true {
                let keys = job?.comparison?.repairing ?? []
                job?.due = keys.map { HintedKey(key: $0, marks: []) }
            }
        case (.kept, .kept(let keys, let end)):
            forget(question, now: now)
            job?.due += keys
            job?.lastHintKey = end
            job?.hasAllHints = end == nil
        default: return
        }
        proceed(now: now, into: &effects)
    }

    private mutating func forget(_ question: PendingRequest, now: Instant) {
        job?.pendingRequests.removeAll {
            $0.replica == question.replica && $0.content == question.content
        }
        job?.progressAt = now
    }

    // MARK: Jobs

    private mutating func begin(now: Instant) {
        func begin(_ purpose: Purpose, _ round: RangeRound? = nil) {
            job = Job(purpose: purpose, progressAt: now, round: round)
        }
        if let joiningOwner = placement.joiningOwner {
            guard !isFilled else { return }
            turn += 1
            let readers = placement.readers
            let turned = readers.indices.map { readers[(turn + $0) % readers.count] }
            // A new owner usually replaces a dead one.
            let reached = turned.filter { !rounds.away.contains($0) }
            let wanted = policy.among(readers.count).reads
            let sources = Array((reached.count < wanted ? turned : reached).prefix(wanted))
            begin(.fill, RangeRound(filling: joiningOwner, from: sources))
            job?.copy = RangeCopy(resuming: range, from: sources)
            return
        }
        guard placement.isSettled else { return }
        // Neither hint replicas nor owners can starve the others.
        if now >= hintsAt, hintsAt <= rounds.dueAt {
            let present = placement.owners.filter { !rounds.away.contains($0) }
            let next = hintReplicaQueue.firstIndex { hintReplica in
                // A hint replica forgets only what all owners have.
                !rounds.away.contains(hintReplica)
                    && (opened.contains(hintReplica)
                        ? present == placement.owners : !present.isEmpty)
            }
            if let next {
                let hintReplica = hintReplicaQueue.remove(at: next)
                hintReplicaQueue.append(hintReplica)
                guard opened.contains(hintReplica) else {
                    turn += 1
                    let owner = present[turn % present.count]
                    hintsAt = now + tuning.retryDelay
                    return begin(.open(hintReplica), RangeRound(opening: hintReplica, from: owner))
                }
                // Serve them in turn, each once per interval.
                hintsAt = now + Nanoseconds(tuning.hintsInterval.count / UInt64(opened.count))
                return begin(.deliver(from: hintReplica))
            }
        }
        if let round = rounds.next(in: placement, floor: oldDelete, now: now) {
            // The first step of every round goes to owners.
            begin(.compare(round.members), round)
        }
    }

    private mutating func abandon(_ given: Job, now: Instant) {
        job = nil
        if case .compare = given.purpose { rounds.fail(for: given.missing, now: now) }
    }

    private mutating func end(_ purpose: Purpose, into effects: inout [Effect]) {
        job = nil
        switch purpose {
        case .fill:
            isFilled = true
            effects.append(.filled)
        case .open(let hintReplica): opened.append(hintReplica)
        case .deliver: break
        case .compare(let owners):
            rounds.didCompare(owners, in: placement)
            effects.append(.compared)
        }
    }

    /// Sends the job's next requests, and repairs the keys that are due.
    private mutating func proceed(now: Instant, into effects: inout [Effect]) {
        endThrottling(now: now)
        while let job {
            repair(now: now, into: &effects)
            guard self.job?.repairing.isEmpty == true, self.job?.due.isEmpty == true else { return }
            if case .deliver(let hintReplica) = job.purpose {
                guard !job.hasAllHints else { return end(job.purpose, into: &effects) }
                return ask(.kept(after: job.lastHintKey), [hintReplica], now: now, into: &effects)
            }
            guard let round = job.round, let step = round.step else {
                return end(job.purpose, into: &effects)
            }
            guard step == .compare else {
                return ask(.step(step), round.waiting, now: now, into: &effects)
            }
            guard mayContinue(now: now) else { return }
            if let joiningOwner = placement.joiningOwner,
                let (content, replicas) = self.job?.copy?.question(
                    to: joiningOwner, bytesMax: pageBytes)
            {
                return ask(content, replicas, now: now, into: &effects)
            }
            let comparison = job.comparison ?? RangeComparison(of: range, members: round.members)
            self.job?.comparison = comparison
            guard comparison.isOver else {
                guard let question = comparison.nextRequest else { return }
                return ask(.compare(question), comparison.waiting, now: now, into: &effects)
            }
            self.job?.comparison = nil
            self.job?.round?.compared()
        }
    }

    /// Whether the rate limit, which gives clients priority, allows work now. If not, records when the pause began.
    private mutating func mayContinue(now: Instant) -> Bool {
        guard now < throttledUntil else { return true }
        throttledSince = throttledSince ?? now
        return false
    }

    /// Ends a pause for the rate limit. The pause does not count towards the replicas' timeout. Nor
    /// does it reset the timeout, since other work on the disk may cause one pause after another.
    private mutating func endThrottling(now: Instant) {
        if let throttledSince, let progressAt = job?.progressAt {
            job?.progressAt = min(now, progressAt + (now - throttledSince))
        }
        throttledSince = nil
    }

    private mutating func ask(
        _ content: QuorumRequest.Content, _ replicas: [ReplicaID], now: Instant,
        into effects: inout [Effect]
    ) {
        for replica in replicas {
            let last = job?.pendingRequests.last { $0.replica == replica && $0.content == content }
            if let last, now - last.askedAt < tuning.retryDelay { continue }
            send(content, to: replica, now: now, into: &effects)
        }
    }

    private mutating func send(
        _ content: QuorumRequest.Content, to replica: ReplicaID, for key: Bytes? = nil,
        now: Instant, into effects: inout [Effect]
    ) {
        lastNumber += 1
        job?.pendingRequests.append(
            PendingRequest(
                number: lastNumber, replica: replica, content: content, askedAt: now, repairing: key
            ))
        effects.append(
            .send(
                QuorumRequest(
                    number: lastNumber, replica: replica, shard: shard, epoch: placement.epoch,
                    content: content)))
    }

    // MARK: Repairing

    private mutating func repair(now: Instant, into effects: inout [Effect]) {
        while job?.repairing.count ?? .max < tuning.repairingMax, job?.due.isEmpty == false,
            mayContinue(now: now), let next = job?.due.popLast()
        {
            var members = job?.comparison?.members ?? placement.owners
            if case .deliver(let hintReplica) = job?.purpose { members.append(hintReplica) }
            let operation = QuorumOperation(
                .repair(members), policy: policy, placement: placement, patience: tuning.retryDelay,
                deadline: now + tuning.silenceMax, now: now)
            job?.repairing.append(KeyRepair(kept: next, operation: operation))
            step(next.key, now: now, into: &effects) { operation, _, wanted in
                operation.tick(now: now, into: &wanted)
            }
        }
    }

    private mutating func receiveRepairReply(
        _ reply: KeyReply, to question: PendingRequest, now: Instant, into effects: inout [Effect]
    ) {
        guard let key = question.repairing else { return }
        let epoch = placement.epoch
        step(key, now: now, into: &effects) { operation, clock, wanted in
            operation.receive(
                reply, from: question.replica, epoch: epoch, clock: &clock, now: now, into: &wanted)
        }
        proceed(now: now, into: &effects)
    }

    private mutating func step(
        _ key: Bytes, now: Instant, into effects: inout [Effect],
        _ body: (
            inout QuorumOperation, inout QuorumOperation.Clock, inout [QuorumOperation.Effect]
        ) -> Void
    ) {
        guard let index = job?.repairing.firstIndex(where: { $0.kept.key == key }) else { return }
        // A repair issues no sequencers.
        var clock = QuorumOperation.Clock(number: .none)
        var wanted: [QuorumOperation.Effect] = []
        body(&job!.repairing[index].operation, &clock, &wanted)
        for effect in wanted {
            switch effect {
            case .send(let request, let replica):
                send(.key(key, request), to: replica, for: key, now: now, into: &effects)
            case .finished(.repaired): didRepair(key, now: now, into: &effects)
            // A replica is unavailable, so try again later.
            case .finished:
                if let job { abandon(job, now: now) }
                return
            }
        }
    }

    private mutating func didRepair(_ key: Bytes, now: Instant, into effects: inout [Effect]) {
        guard let index = job?.repairing.firstIndex(where: { $0.kept.key == key }),
            let kept = job?.repairing.remove(at: index).kept
        else { return }
        job?.pendingRequests.removeAll { $0.repairing == key }
        job?.comparison?.didRepair(key)
        job?.progressAt = now
        guard case .deliver(let hintReplica) = job?.purpose else {
            return effects.append(.repaired)
        }
        effects.append(.delivered)
        // If this request is lost, the hint replica just reports the key again.
        send(.key(key, .forget(marks: kept.marks)), to: hintReplica, now: now, into: &effects)
    }
}
