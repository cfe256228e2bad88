// Anti-entropy for one shard: populates new owners, delivers hints, finds differences between
// owners and purges tombstones.

import KVBase

/// Runs one job at a time and retries each request until it gets a response. Several workers may
/// safely serve one shard. A successor restarts an interrupted job, but resumes a copy to a new
/// owner.
public struct AntiEntropyWorker: Sendable {
    public struct Tuning: Sendable {
        /// Between two questions to a replica that does not answer.
        public var patience = Nanoseconds.seconds(1)
        /// A job is given up when nothing has come of it for so long.
        public var silenceMax = Nanoseconds.seconds(10)
        /// Between two looks at what substitutes keep.
        public var hintsInterval = Nanoseconds.seconds(10)
        /// Between two comparisons of the owners.
        public var roundInterval = Nanoseconds.seconds(120)
        /// The same while an owner is reached and does not answer.
        public var retryInterval = Nanoseconds.seconds(30)
        /// From the return of an owner to its comparison: routers have to find it again first.
        public var returnTime = Nanoseconds.seconds(3)
        /// Deletes are let go when they are as old as this: writes that are under way are younger.
        public var deleteAge = Nanoseconds.seconds(60)
        /// Keys that are repaired at a time.
        public var repairingMax = 64

        public init() {}
    }

    public enum Effect: Hashable, Sendable {
        case send(QuorumRequest)
        /// Owners held a key differently.
        case repaired
        /// All owners have a key that a substitute kept for them.
        case delivered
        /// The placement's newcomer holds what the others do.
        case filled
        /// All owners were alike, or were made so.
        case compared
    }

    private enum Purpose: Equatable {
        case fill
        case open(ReplicaID)
        case deliver(from: ReplicaID)
        /// Compares these owners, and may let deletes go.
        case compare([ReplicaID])
    }

    private struct Question {
        var number: UInt64
        var replica: ReplicaID
        var content: QuorumRequest.Content
        var askedAt: Instant
        /// Of the key that is being repaired.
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
        /// Before the first comparison with a newcomer.
        var copy: RangeCopy?
        var comparison: RangeComparison?
        var questions: [Question] = []
        /// To be repaired, with the marks that a substitute keeps of them.
        var due: [HintedKey] = []
        var repairing: [KeyRepair] = []
        /// The last key that the substitute looked at; nil: it has not been asked yet, or has told all.
        var lastKept: Bytes?
        /// It keeps nothing more behind that.
        var hasAllKept = false

        /// Whose answers it lacks.
        var missing: [ReplicaID] {
            if let first = repairing.first { return first.operation.missing }
            return comparison?.waiting ?? round?.waiting ?? []
        }
    }

    public let shard: ShardID
    private let range: KeyRange
    private let terms: QuorumPolicy
    private let tuning: Tuning
    private var placement: QuorumPlacement
    private var job: Job?
    private var lastNumber: UInt64 = 0
    /// Substitutes that take new writes in this epoch.
    private var opened: [ReplicaID] = []
    private var hintsAt = Instant.origin
    private var rounds: RoundSchedule
    /// The placement's substitutes, the one that has waited longest for a job first.
    private var substituteQueue: [ReplicaID]
    /// Counts the jobs that choose among owners, so that each retry chooses others.
    private var turn = 0
    /// The newest delete as it was then, and as it was at least `deleteAge` earlier.
    private var sampled: (at: Instant, delete: Sequencer)
    private var oldDelete = Sequencer.zero
    /// Without `resumesCopies`: what the newcomer has yet to get before it is compared. Kept when a job is given up.
    private var uncopied: KeyRange?
    /// The placement's newcomer holds what the others hold.
    public private(set) var isFilled = false
    /// New owners store the progress of their copy. Requires level 6.
    public var resumesCopies = false

    // The rate limit, set by the caller before each event. Nothing is copied, repaired or compared
    // before this time.
    public var restsUntil = Instant.origin
    /// Of a page of copies, about.
    public var pageBytes = 64 << 10
    /// It has something to do at `restsUntil`: `tick` is due then.
    public var isResting: Bool { restingSince != nil }
    private var restingSince: Instant?

    public init(
        of range: KeyRange, _ shard: ShardID, terms: QuorumPolicy, placement: QuorumPlacement,
        tuning: Tuning = Tuning(), now: Instant
    ) {
        self.range = range
        self.shard = shard
        self.terms = terms
        self.placement = placement
        self.tuning = tuning
        substituteQueue = placement.substitutes
        sampled = (now, .zero)
        rounds = RoundSchedule(placement, tuning: tuning, now: now)
        uncopied = range
    }

    public var epoch: Epoch { placement.epoch }
    /// Replicas that are down or unresponsive, or were and have not been compared since.
    public var silent: [ReplicaID] { rounds.awaited }

    // MARK: Events

    /// What is under way is of a former placement.
    public mutating func place(_ placement: QuorumPlacement) {
        guard placement.epoch > self.placement.epoch else { return }
        self.placement = placement
        rounds.place(placement, interrupted: compared != nil)
        job = nil
        restingSince = nil
        opened = []
        substituteQueue = placement.substitutes
        uncopied = range
        isFilled = false
    }

    /// No connection leads to these members now, or it broke since the last call. All others are reached.
    public mutating func miss(_ replicas: [ReplicaID], now: Instant) {
        rounds.miss(replicas, now: now)
        // One that is back before the end would count as compared.
        if compared?.contains(where: replicas.contains) == true {
            job = nil
            rounds.fail(for: [], now: now)
        }
        // It may come back with less than it was given. Once it agrees to the floor, that would count as deleted.
        if let newcomer = placement.newcomer, replicas.contains(newcomer) {
            job = nil
            isFilled = false
        }
    }

    /// The owners that are being compared.
    private var compared: [ReplicaID]? {
        if case .compare(let owners) = job?.purpose { owners } else { nil }
    }

    /// `newestDelete`: of those that an owner has not let go.
    public mutating func tick(
        newestDelete: Sequencer, now: Instant, into effects: inout [Effect]
    ) {
        endRest(now: now)
        if now - sampled.at >= tuning.deleteAge {
            oldDelete = sampled.delete
            sampled = (now, newestDelete)
        }
        if let job, now - job.progressAt > tuning.silenceMax { giveUp(job, now: now) }
        if job == nil { begin(now: now) }
        guard job != nil else { return }
        for key in (job?.repairing ?? []).map(\.kept.key) {
            step(key, now: now, into: &effects) { operation, _, wanted in
                operation.tick(now: now, into: &wanted)
            }
        }
        proceed(now: now, into: &effects)
    }

    /// Handles the response to a `send`. Pass `.notTaken` if the request could not be sent.
    public mutating func receive(
        _ answer: QuorumAnswer, now: Instant, into effects: inout [Effect]
    ) {
        guard let place = job?.questions.firstIndex(where: { $0.number == answer.number }),
            let question = job?.questions[place]
        else { return }
        switch (question.content, answer.content) {
        case (.key, .key(let reply)):
            job?.questions.remove(at: place)
            hear(reply, to: question, now: now, into: &effects)
        case (.copies, .key(.stored)):
            forget(question, now: now)
            job?.copy?.stored()
            uncopied = job?.copy?.rest
        case (.fill, .cursor(let cursor)):
            forget(question, now: now)
            job?.copy?.resume(at: cursor)
        // It is asked again after a while.
        case (_, .key): return
        case (.page(let request), .page(let page)):
            forget(question, now: now)
            job?.copy?.answered(request, page, by: question.replica)
        case (.step(let step), .floors(let floors)):
            job?.round?.taken(step, by: question.replica, floors)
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
            job?.lastKept = end
            job?.hasAllKept = end == nil
        default: return
        }
        proceed(now: now, into: &effects)
    }

    private mutating func forget(_ question: Question, now: Instant) {
        job?.questions.removeAll {
            $0.replica == question.replica && $0.content == question.content
        }
        job?.progressAt = now
    }

    // MARK: Jobs

    private mutating func begin(now: Instant) {
        func begin(_ purpose: Purpose, _ round: RangeRound? = nil) {
            job = Job(purpose: purpose, progressAt: now, round: round)
        }
        if let newcomer = placement.newcomer {
            guard !isFilled else { return }
            turn += 1
            let readers = placement.readers
            let turned = readers.indices.map { readers[(turn + $0) % readers.count] }
            // Mostly it comes for an owner that is dead.
            let reached = turned.filter { !rounds.away.contains($0) }
            let wanted = terms.among(readers.count).reads
            let sources = Array((reached.count < wanted ? turned : reached).prefix(wanted))
            begin(.fill, RangeRound(filling: newcomer, from: sources))
            job?.copy =
                resumesCopies
                ? RangeCopy(resuming: range, from: sources) : RangeCopy(of: uncopied, from: sources)
            return
        }
        guard placement.isSettled else { return }
        // Neither substitutes nor owners keep the others waiting for ever.
        if now >= hintsAt, hintsAt <= rounds.dueAt {
            let present = placement.owners.filter { !rounds.away.contains($0) }
            let next = substituteQueue.firstIndex { substitute in
                // A substitute forgets only what all owners have.
                !rounds.away.contains(substitute)
                    && (opened.contains(substitute)
                        ? present == placement.owners : !present.isEmpty)
            }
            if let next {
                let substitute = substituteQueue.remove(at: next)
                substituteQueue.append(substitute)
                guard opened.contains(substitute) else {
                    turn += 1
                    let owner = present[turn % present.count]
                    hintsAt = now + tuning.patience
                    return begin(.open(substitute), RangeRound(opening: substitute, from: owner))
                }
                // One after the other, each as often as the interval says.
                hintsAt = now + Nanoseconds(tuning.hintsInterval.count / UInt64(opened.count))
                return begin(.deliver(from: substitute))
            }
        }
        if let round = rounds.next(in: placement, floor: oldDelete, now: now) {
            // Owners take the first step of each.
            begin(.compare(round.members), round)
        }
    }

    private mutating func giveUp(_ given: Job, now: Instant) {
        job = nil
        if case .compare = given.purpose { rounds.fail(for: given.missing, now: now) }
    }

    private mutating func end(_ purpose: Purpose, into effects: inout [Effect]) {
        job = nil
        switch purpose {
        case .fill:
            isFilled = true
            effects.append(.filled)
        case .open(let substitute): opened.append(substitute)
        case .deliver: break
        case .compare(let owners):
            rounds.didCompare(owners, in: placement)
            effects.append(.compared)
        }
    }

    /// Asks what is to be known next, and repairs what is due.
    private mutating func proceed(now: Instant, into effects: inout [Effect]) {
        endRest(now: now)
        while let job {
            repair(now: now, into: &effects)
            guard self.job?.repairing.isEmpty == true, self.job?.due.isEmpty == true else { return }
            if case .deliver(let substitute) = job.purpose {
                guard !job.hasAllKept else { return end(job.purpose, into: &effects) }
                return ask(.kept(after: job.lastKept), [substitute], now: now, into: &effects)
            }
            guard let round = job.round, let step = round.step else {
                return end(job.purpose, into: &effects)
            }
            guard step == .compare else {
                return ask(.step(step), round.waiting, now: now, into: &effects)
            }
            guard mayGoOn(now: now) else { return }
            if let newcomer = placement.newcomer,
                let (content, replicas) = self.job?.copy?.question(
                    to: newcomer, bytesMax: pageBytes)
            {
                return ask(content, replicas, now: now, into: &effects)
            }
            let comparison = job.comparison ?? RangeComparison(of: range, members: round.members)
            self.job?.comparison = comparison
            guard comparison.isOver else {
                guard let question = comparison.question else { return }
                return ask(.compare(question), comparison.waiting, now: now, into: &effects)
            }
            self.job?.comparison = nil
            self.job?.round?.compared()
        }
    }

    /// Requests of clients go first.
    private mutating func mayGoOn(now: Instant) -> Bool {
        guard now < restsUntil else { return true }
        restingSince = restingSince ?? now
        return false
    }

    /// A rest does not count as silence of the replicas. Nor does it erase the silence before it: other work on the disk
    /// may cause one rest after another.
    private mutating func endRest(now: Instant) {
        if let restingSince, let progressAt = job?.progressAt {
            job?.progressAt = min(now, progressAt + (now - restingSince))
        }
        restingSince = nil
    }

    private mutating func ask(
        _ content: QuorumRequest.Content, _ replicas: [ReplicaID], now: Instant,
        into effects: inout [Effect]
    ) {
        for replica in replicas {
            let last = job?.questions.last { $0.replica == replica && $0.content == content }
            if let last, now - last.askedAt < tuning.patience { continue }
            send(content, to: replica, now: now, into: &effects)
        }
    }

    private mutating func send(
        _ content: QuorumRequest.Content, to replica: ReplicaID, for key: Bytes? = nil,
        now: Instant, into effects: inout [Effect]
    ) {
        lastNumber += 1
        job?.questions.append(
            Question(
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
            mayGoOn(now: now), let next = job?.due.popLast()
        {
            var members = job?.comparison?.members ?? placement.owners
            if case .deliver(let substitute) = job?.purpose { members.append(substitute) }
            let operation = QuorumOperation(
                .repair(members), terms: terms, placement: placement, patience: tuning.patience,
                deadline: now + tuning.silenceMax, now: now)
            job?.repairing.append(KeyRepair(kept: next, operation: operation))
            step(next.key, now: now, into: &effects) { operation, _, wanted in
                operation.tick(now: now, into: &wanted)
            }
        }
    }

    private mutating func hear(
        _ reply: KeyReply, to question: Question, now: Instant, into effects: inout [Effect]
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
        guard let place = job?.repairing.firstIndex(where: { $0.kept.key == key }) else { return }
        // Who repairs gives no sequencers.
        var clock = QuorumOperation.Clock(number: .none)
        var wanted: [QuorumOperation.Effect] = []
        body(&job!.repairing[place].operation, &clock, &wanted)
        for effect in wanted {
            switch effect {
            case .send(let request, let replica):
                send(.key(key, request), to: replica, for: key, now: now, into: &effects)
            case .finished(.repaired): didRepair(key, now: now, into: &effects)
            // Somebody is away: another time.
            case .finished:
                if let job { giveUp(job, now: now) }
                return
            }
        }
    }

    private mutating func didRepair(_ key: Bytes, now: Instant, into effects: inout [Effect]) {
        guard let place = job?.repairing.firstIndex(where: { $0.kept.key == key }),
            let kept = job?.repairing.remove(at: place).kept
        else { return }
        job?.questions.removeAll { $0.repairing == key }
        job?.comparison?.didRepair(key)
        job?.progressAt = now
        guard case .deliver(let substitute) = job?.purpose else {
            return effects.append(.repaired)
        }
        effects.append(.delivered)
        // When this gets lost, it tells the key again.
        send(.key(key, .forget(marks: kept.marks)), to: substitute, now: now, into: &effects)
    }
}
