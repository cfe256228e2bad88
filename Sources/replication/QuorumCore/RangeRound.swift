// Multi-step work on a whole virtual range: purging tombstones, filling a new owner, and opening a
// new hint replica.

import KVBase

/// The two watermarks of a quorum replica: it refuses new writes up to `sealed`, and equals the
/// other owners up to `agreed`.
public struct Floors: Hashable, Sendable {
    public var sealed: Sequencer
    public var agreed: Sequencer

    public init(sealed: Sequencer, agreed: Sequencer) {
        self.sealed = sealed
        self.agreed = agreed
    }
}

/// A sequence of steps for a range's replicas in one epoch. Each step begins when all its replicas
/// have taken the previous one. Any process may run rounds, even concurrently, and one that is
/// stuck or outdated can simply be dropped.
public struct RangeRound: Sendable {
    public enum Step: Hashable, Sendable {
        /// Asks the replica to report its `sealed` and `agreed` sequencers (`Floors`).
        case tell
        /// The replica accepts new writes above this sequencer from now on.
        case open(above: Sequencer)
        /// The replica refuses new writes up to this sequencer.
        case seal(Sequencer)
        /// Like `seal`, for a hint replica, which completes the step only when it holds no hints.
        case drain(Sequencer)
        /// The coordinator compares the members (`RangeComparison`). This step is never sent.
        case compare
        /// Tells the replica that it equals the others up to this sequencer.
        case agree(Sequencer)
    }

    private var steps: [(step: Step, members: [ReplicaID])]
    /// The replicas that have not completed the current step yet.
    public private(set) var waiting: [ReplicaID]

    private init(_ steps: [(step: Step, members: [ReplicaID])]) {
        self.steps = steps.filter { !$0.members.isEmpty }
        waiting = self.steps[0].members
    }

    /// Creates a round that purges the tombstones up to the sequencer `floor`. Ideally `floor` is the highest sequencer
    /// that an owner had some time ago, so that writes in flight are above it. Precondition: no change of owners is in
    /// progress.
    ///
    /// Before the comparison, owners stop accepting new writes up to `floor` and hint replicas deliver all hints, so
    /// that no such write can later reach an owner that lacks it.
    public init(raising floor: Sequencer, in placement: QuorumPlacement) {
        precondition(placement.isSettled)
        self.init([
            (.seal(floor), placement.owners), (.drain(floor), placement.hintReplicas),
            (.compare, placement.owners), (.agree(floor), placement.owners),
        ])
    }

    /// Creates a round that only compares the owners.
    public init(comparing owners: [ReplicaID]) {
        self.init([(.compare, owners)])
    }

    /// Creates a round that gives `joiningOwner` all records of `sources`, which must be a read quorum. After the
    /// round, the placement may be `switched`.
    public init(filling joiningOwner: ReplicaID, from sources: [ReplicaID]) {
        self.init([
            (.tell, sources), (.open(above: .zero), [joiningOwner]),
            (.compare, sources + [joiningOwner]),
            (.agree(.zero), [joiningOwner]),
        ])
    }

    /// Creates a round that lets a hint replica accept new writes.
    public init(opening hintReplica: ReplicaID, from owner: ReplicaID) {
        self.init([(.tell, [owner]), (.open(above: .zero), [hintReplica])])
    }

    /// The current step, or nil when the round is over.
    public var step: Step? { steps.first?.step }
    /// The replicas that must take the current step.
    public var members: [ReplicaID] { steps.first?.members ?? [] }

    /// Records that `replica` has completed `step`, after which it had these `floors`.
    public mutating func didComplete(_ step: Step, by replica: ReplicaID, _ floors: Floors) {
        guard step == self.step, step != .compare else { return }
        if step == .tell { raise(to: floors) }
        waiting.removeAll { $0 == replica }
        if waiting.isEmpty { advance() }
    }

    /// Records that the comparison has finished, and moves to the next step. Does nothing unless the current step is
    /// `.compare`.
    public mutating func compared() {
        if step == .compare { advance() }
    }

    private mutating func advance() {
        steps.removeFirst()
        waiting = members
    }

    /// Raises the sequencers of the later `open` and `agree` steps to the `floors` that a source owner reported. The
    /// new replica then refuses the same old writes, and also treats a missing write up to `agreed` as deleted.
    private mutating func raise(to floors: Floors) {
        for index in steps.indices {
            switch steps[index].step {
            case .open(let sealed): steps[index].step = .open(above: max(sealed, floors.sealed))
            case .agree(let agreed): steps[index].step = .agree(max(agreed, floors.agreed))
            default: break
            }
        }
    }
}
