// When the owners of a shard are compared next, and which of them.

import KVBase

/// An owner that was away lacks writes, and substitutes need not have them: there may be none, or they were away too. So it
/// is compared as soon as it is back, and while it is away the others are compared without it.
struct RoundSchedule: Sendable {
    private let tuning: AntiEntropyWorker.Tuning
    private(set) var dueAt: Instant
    /// Who may lack writes, or keeps deletes from being let go.
    private(set) var awaited: [ReplicaID]
    /// No connection leads to them.
    private(set) var away: [ReplicaID] = []
    /// The last round waited for them in vain, so the next one does without them.
    private var unheard: [ReplicaID] = []

    /// What happened before is not known: this may be the owner that was away.
    init(_ placement: QuorumPlacement, tuning: AntiEntropyWorker.Tuning, now: Instant) {
        self.tuning = tuning
        awaited = placement.owners
        dueAt = now + tuning.returnTime
    }

    /// `interrupted`: a round was under way.
    mutating func place(_ placement: QuorumPlacement, interrupted: Bool) {
        awaited.removeAll { !placement.members.contains($0) }
        unheard = []
        if interrupted { dueAt = .origin }
    }

    mutating func miss(_ replicas: [ReplicaID], now: Instant) {
        if !away.allSatisfy(replicas.contains) { dueAt = min(dueAt, now + tuning.returnTime) }
        away = replicas
        wait(for: replicas)
    }

    /// The round that is due, if any. It lets deletes up to `floor` go when everybody is there. Precondition: the placement
    /// is settled.
    mutating func next(
        in placement: QuorumPlacement, floor: Sequencer, now: Instant
    ) -> RangeRound? {
        guard now >= dueAt else { return nil }
        let absent = away + unheard
        let isOwnerUnheard = unheard.contains(where: placement.owners.contains)
        dueAt = now + (isOwnerUnheard ? tuning.retryInterval : tuning.roundInterval)
        unheard = []
        // A floor waits for substitutes, which an owner that lacks writes must not.
        if floor != .zero, absent.isEmpty, !awaited.contains(where: placement.owners.contains) {
            return RangeRound(raising: floor, in: placement)
        }
        let present = placement.owners.filter { !absent.contains($0) }
        return present.isEmpty ? nil : RangeRound(comparing: present)
    }

    /// The round is given up for want of their answers.
    mutating func fail(for replicas: [ReplicaID], now: Instant) {
        unheard = replicas
        wait(for: replicas)
        dueAt = now + tuning.patience
    }

    /// These owners hold the same.
    mutating func didCompare(_ compared: [ReplicaID], in placement: QuorumPlacement) {
        awaited.removeAll { compared.contains($0) || placement.substitutes.contains($0) }
        wait(for: away)
    }

    private mutating func wait(for replicas: [ReplicaID]) {
        awaited += replicas.filter { !awaited.contains($0) }
    }
}
