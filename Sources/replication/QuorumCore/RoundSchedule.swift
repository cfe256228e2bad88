import KVBase

/// Schedules comparisons. An owner that was unavailable may lack writes that no hint replica has,
/// so it is compared as soon as it returns. Meanwhile the others are compared without it.
struct RoundSchedule: Sendable {
    private let tuning: AntiEntropyWorker.Tuning
    private(set) var dueAt: Instant
    /// The replicas that may lack writes, or that block the purging of tombstones.
    private(set) var awaited: [ReplicaID]
    /// The replicas to which there is no connection.
    private(set) var away: [ReplicaID] = []
    /// The replicas that did not respond in the last round, and that the next one omits.
    private var unheard: [ReplicaID] = []

    /// Starts without any history, so all owners are assumed to need a comparison.
    init(_ placement: QuorumPlacement, tuning: AntiEntropyWorker.Tuning, now: Instant) {
        self.tuning = tuning
        awaited = placement.owners
        dueAt = now + tuning.returnTime
    }

    /// Switches to a new placement. `interrupted` means that a round was running, which makes the next round due at
    /// once.
    mutating func setPlacement(_ placement: QuorumPlacement, interrupted: Bool) {
        awaited.removeAll { !placement.members.contains($0) }
        unheard = []
        if interrupted { dueAt = .origin }
    }

    mutating func miss(_ replicas: [ReplicaID], now: Instant) {
        if !away.allSatisfy(replicas.contains) { dueAt = min(dueAt, now + tuning.returnTime) }
        away = replicas
        wait(for: replicas)
    }

    /// Returns the round that is due, if any, and schedules the next. The round also purges tombstones up to `floor` if
    /// all replicas are available and no owner may lack writes. Precondition: no change of owners is in progress.
    mutating func next(
        in placement: QuorumPlacement, floor: Sequencer, now: Instant
    ) -> RangeRound? {
        guard now >= dueAt else { return nil }
        let absent = away + unheard
        let isOwnerUnheard = unheard.contains(where: placement.owners.contains)
        dueAt = now + (isOwnerUnheard ? tuning.retryInterval : tuning.roundInterval)
        unheard = []
        // Raising the floor waits for hint replicas, which must not delay an owner that lacks
        // writes.
        if floor != .zero, absent.isEmpty, !awaited.contains(where: placement.owners.contains) {
            return RangeRound(raising: floor, in: placement)
        }
        let present = placement.owners.filter { !absent.contains($0) }
        return present.isEmpty ? nil : RangeRound(comparing: present)
    }

    /// Records that the round was abandoned because these replicas did not respond.
    mutating func fail(for replicas: [ReplicaID], now: Instant) {
        unheard = replicas
        wait(for: replicas)
        dueAt = now + tuning.retryDelay
    }

    /// Records that these owners now hold the same records.
    mutating func didCompare(_ compared: [ReplicaID], in placement: QuorumPlacement) {
        awaited.removeAll { compared.contains($0) || placement.hintReplicas.contains($0) }
        wait(for: away)
    }

    private mutating func wait(for replicas: [ReplicaID]) {
        awaited += replicas.filter { !awaited.contains($0) }
    }
}
