// What is done with a whole virtual range in several steps: tombstones are let go, a new owner is filled, a new
// substitute is opened.

import KVBase

/// How far a replica has closed its past (`QuorumReplica`).
public struct Floors: Hashable, Sendable {
    public var sealed: Sequencer
    public var agreed: Sequencer

    public init(sealed: Sequencer, agreed: Sequencer) {
        self.sealed = sealed
        self.agreed = agreed
    }
}

/// Each step goes to some replicas, and the next one begins when all of them have taken it, in one epoch. Any process
/// may run a round, and several at once do no harm. One that is stuck, or whose placement is not that of the
/// map any more, is dropped without a trace.
public struct RangeRound: Sendable {
    public enum Step: Hashable, Sendable {
        /// Say your floors.
        case tell
        /// Take new writes above this from here on.
        case open(above: Sequencer)
        /// Take no new write up to here.
        case seal(Sequencer)
        /// The same, to a substitute, which takes the step when it keeps nothing.
        case drain(Sequencer)
        /// Not sent: the members are compared (`RangeComparison`), beginning now.
        case compare
        /// You are like the others up to here.
        case agree(Sequencer)
    }

    private var steps: [(step: Step, members: [ReplicaID])]
    /// Who has not taken the step yet.
    public private(set) var waiting: [ReplicaID]

    private init(_ steps: [(step: Step, members: [ReplicaID])]) {
        self.steps = steps.filter { !$0.members.isEmpty }
        waiting = self.steps[0].members
    }

    /// Lets the tombstones up to `floor` go. Best that is the highest sequencer which an owner had some time ago: what
    /// is under way is then above it. Precondition: the placement is settled.
    ///
    /// Substitutes are emptied before the comparison, and owners sealed before that: nothing that any of them ever
    /// held up to the floor can then come to an owner that lacks it.
    public init(raising floor: Sequencer, in placement: QuorumPlacement) {
        precondition(placement.isSettled)
        self.init([
            (.seal(floor), placement.owners), (.drain(floor), placement.substitutes),
            (.compare, placement.owners), (.agree(floor), placement.owners),
        ])
    }

    /// Finds what owners hold differently, and nothing more.
    public init(comparing owners: [ReplicaID]) {
        self.init([(.compare, owners)])
    }

    /// Gives `newcomer` all that `sources` hold: as many of the placement's readers as a read needs. Then the placement
    /// may be `switched`.
    public init(filling newcomer: ReplicaID, from sources: [ReplicaID]) {
        self.init([
            (.tell, sources), (.open(above: .zero), [newcomer]), (.compare, sources + [newcomer]),
            (.agree(.zero), [newcomer]),
        ])
    }

    /// Lets a substitute take new writes.
    public init(opening substitute: ReplicaID, from owner: ReplicaID) {
        self.init([(.tell, [owner]), (.open(above: .zero), [substitute])])
    }

    /// Nil: over.
    public var step: Step? { steps.first?.step }
    /// Of the step.
    public var members: [ReplicaID] { steps.first?.members ?? [] }

    /// `floors`: those of the replica once it had taken the step.
    public mutating func taken(_ step: Step, by replica: ReplicaID, _ floors: Floors) {
        guard step == self.step, step != .compare else { return }
        if step == .tell { raise(to: floors) }
        waiting.removeAll { $0 == replica }
        if waiting.isEmpty { advance() }
    }

    /// The comparison is over that began with this step.
    public mutating func compared() {
        if step == .compare { advance() }
    }

    private mutating func advance() {
        steps.removeFirst()
        waiting = members
    }

    /// A newcomer begins at the highest floors of its sources: what it lacks up to there is over.
    private mutating func raise(to floors: Floors) {
        for place in steps.indices {
            switch steps[place].step {
            case .open(let sealed): steps[place].step = .open(above: max(sealed, floors.sealed))
            case .agree(let agreed): steps[place].step = .agree(max(agreed, floors.agreed))
            default: break
            }
        }
    }
}
