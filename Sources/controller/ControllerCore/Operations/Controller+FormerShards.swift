// What a move leaves in the group that the shard came from, until it is deleted.
//
// The records stay for `release.after`, and go only when the groups that have their keys now prove
// that they own them: a `verify` goes through the log of each, which is refused in any epoch but the
// stored one, and all live replicas report the same digest. A shard that is to come back to the
// group does not wait for the time, only for the proof.
//
// A handover leaves only the fenced shard, without records of its own, and that is released at once.

import KVBase
import ShardCore

extension Controller {
    /// When the time of a former shard has come, on the wall clock in milliseconds since 1970.
    public func releaseTime(of record: FormerShard) -> UInt64 {
        record.since + (record.departure == .handedOver ? 0 : runtime[.releaseAfter] / 1_000_000)
    }

    /// What the target of a move still holds of the keys that come to it. Its group refuses them
    /// before that is given up.
    func formerShard(inTheWayOf work: ShardWork) -> FormerShard? {
        guard work.moving != .none, let range = (shards[work.moving] ?? shards[work.shard])?.range
        else { return nil }
        return leftovers.former.elements.first { status in
            status.record.group == work.target && status.record.table == work.table
                && status.record.range.overlaps(range)
        }?.record
    }

    mutating func releaseFormerShards(now: Instant, into effects: inout ControllerEffects) {
        guard now >= leftovers.formerLookAt, !leftovers.former.isEmpty else { return }
        leftovers.formerLookAt = now + settings.commandRetryDelay * 4
        let wanted = operations.open.compactMap { status -> OperationID? in
            guard status.record.step == .forming, !operations.isHeldBack(status.record),
                let work = status.record.work
            else { return nil }
            return formerShard(inTheWayOf: work)?.operation
        }
        var underWay = 0
        for status in leftovers.former.elements {
            let id = status.record.operation
            guard status.record.departure != .handedOver else {
                pumpFormer(id, now: now, into: &effects)
                continue
            }
            if status.moveEnd == nil { noteEnd(ofMove: id) }
            if !wanted.contains(id) {
                guard isPast(status.record.since, by: runtime.time(.releaseAfter), now: now),
                    underWay < runtime[.movesMax], !keepsForMember(id, now: now)
                else {
                    // What nobody goes on with must not keep others from the same owner.
                    if status.provesOwner != nil { leftovers.update(id) { $0.restart() } }
                    continue
                }
                underWay += 1
            }
            pumpFormer(id, now: now, into: &effects)
        }
    }

    private mutating func pumpFormer(
        _ id: OperationID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let status = leftovers.former[id] else { return }
        let record = status.record
        guard groups[record.group] != nil else {
            return forget(status, "was deleted with its group", now: now, into: &effects)
        }
        if record.departure == .handedOver {
            if let recovery = operations.recovery(endangering: record, in: shards) {
                return note("waits for the quorum recovery in operation \(recovery)", ofFormer: id)
            }
        } else if tables[record.table]?.state == .active, !prove(status, now: now, into: &effects) {
            // Nobody needs the records of a table that is dropped, nor can anybody prove anything.
            return
        }
        guard let leader = serving(record.group) else {
            return note("group \(record.group) has no serving leader", ofFormer: id)
        }
        guard let status = leftovers.former[id], now >= status.sendAgainAt else { return }
        let sent = outbox.command(leader, .shard(record.group, record.release), .former(id))
        keep(sent, of: id, now: now)
        leftovers.update(id) { $0.isReleasing = true }
    }

    // MARK: Members that missed the move

    /// In multiples of `release.after`: how long a copy stays for such a member.
    private static let absenceFactor: UInt64 = 10

    private mutating func noteEnd(ofMove id: OperationID) {
        guard let target = operations[id]?.record.work?.target, let leader = serving(target),
            let group = groups[target], let place = group.placementIndex(node: leader),
            let index = group.reports[place]?.commit
        else { return }
        leftovers.update(id) { $0.moveEnd = (target, index) }
    }

    /// From level 6 on the log does not carry the moved records. A member that was away pulls them from the former
    /// copy, and without that needs a copy of its whole group.
    private mutating func keepsForMember(_ id: OperationID, now: Instant) -> Bool {
        guard level >= .bulkTransfers, let status = leftovers.former[id], let end = status.moveEnd,
            let group = groups[end.group], tables.isActive(status.record.table),
            !status.isDisputed, runtime[.releaseAfter] > 0
        else { return false }
        let isOverdue = isPast(
            status.record.since, by: runtime.time(.releaseAfter) * Self.absenceFactor, now: now)
        for (place, report) in zip(group.record.placements, group.reports) {
            guard report?.lastIndex ?? .none < end.index, let node = nodes[place.node],
                !node.wasWiped, !isOverdue || node.isInMaintenance
            else { continue }
            note("\(node.record.name) missed the move, and needs it to catch up", ofFormer: id)
            return true
        }
        return false
    }

    // MARK: The proof

    /// Whether all shards that have the keys now were proven to be with their owners.
    private mutating func prove(
        _ status: FormerShardStatus, now: Instant, into effects: inout ControllerEffects
    ) -> Bool {
        let record = status.record
        let id = record.operation
        var owners = status.owners ?? []
        // Shards tile, so the others are the same while none of these has changed.
        if owners.isEmpty || owners.contains(where: { shards[$0.id] != $0 }) {
            owners = shards.elements.filter {
                $0.table == record.table && $0.range.overlaps(record.range)
            }
            leftovers.update(id) { status in
                status.restart()
                status.owners = owners
            }
        }
        guard let status = leftovers.former[id], status.provenCount < owners.count else {
            return true
        }
        let shard = owners[status.provenCount]
        if let running = operations.working(on: shard.id), running.hasBegun {
            note("operation \(running.record.id) is in progress on shard \(shard.id)", ofFormer: id)
            return false
        }
        guard status.isConfirmed else {
            guard let leader = serving(shard.group) else {
                note("group \(shard.group) has no serving leader", ofFormer: id)
                return false
            }
            guard now >= status.sendAgainAt else { return false }
            // Digests of two places of one log are not comparable: one proof of a shard at a time.
            let other = leftovers.former.elements.first {
                $0.record.operation != id && $0.provesOwner == shard.id
            }
            if let other {
                note(
                    "shard \(shard.id) is being verified for operation \(other.record.operation) "
                        + "first",
                    ofFormer: id)
                return false
            }
            let above = leaderApplied(of: shard.group)
            let sent = outbox.command(
                leader, .shard(shard.group, .verify(shard.id, shard.epoch)), .former(id))
            leftovers.update(id) { $0.verifiedAbove = $0.verifiedAbove ?? above }
            keep(sent, of: id, now: now)
            return false
        }
        switch compare(shard, in: shard.group, above: status.verifiedAbove ?? .none) {
        case .agree(let replicas, let digest):
            leftovers.update(id) { status in
                status.next()
                status.provenCount += 1
                status.isDisputed = false
                status.note = ""
                status.findings.append(
                    "\(replicas) replicas of group \(shard.group) agree on \(plural(Int(clamping: digest.records), "record")) of "
                        + "shard \(shard.id)")
            }
            guard let status = leftovers.former[id] else { return false }
            return prove(status, now: now, into: &effects)
        case .differ(let text):
            if !status.isDisputed {
                decide(
                    "group \(record.group) keeps its former copy of shard \(record.shard): \(text)",
                    event: .plain(.retainedCopy),
                    group: record.group, operation: id, shard: shard.id, now: now, into: &effects)
            }
            let again = now + .seconds(60)
            leftovers.update(id) { status in
                status.next()
                status.isDisputed = true
                status.note = text
                status.sendAgainAt = again
            }
        case .waits(let text):
            note(text, ofFormer: id)
            let asked = status.verifications
            guard asked == 0 || now >= status.verifyAgainAt else { break }
            let again = now + digestPatience(for: shard) * (1 << min(asked, 8))
            leftovers.update(id) { status in
                if asked > 0 { status.next() }
                status.verifications = asked + 1
                status.verifyAgainAt = again
            }
        }
        return false
    }

    // MARK: Outcomes

    mutating func formerOutcome(
        _ id: OperationID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let status = leftovers.former[id], status.command == outcome.id else { return }
        if let error = outcome.error {
            let again = now + settings.commandRetryDelay * 4
            leftovers.update(id) { status in
                status.command = 0
                status.note = error.message
                status.sendAgainAt = again
            }
            return
        }
        guard status.isReleasing else {
            leftovers.update(id) { status in
                status.command = 0
                status.isConfirmed = true
            }
            return pumpFormer(id, now: now, into: &effects)
        }
        let findings = status.findings.joined(separator: ", ")
        forget(
            status, "is deleted" + (findings.isEmpty ? "" : ": \(findings)"), now: now,
            into: &effects)
    }

    private mutating func forget(
        _ status: FormerShardStatus, _ what: String, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        leftovers.remove(record.operation)
        var transaction = MetadataTransaction()
        transaction.changes.append(.delete(key: StoreKey.former(record.operation)))
        decide(
            record.departure == .handedOver
                ? "group \(record.group) has released shard \(record.shard) after its handover"
                : "the former copy of shard \(record.shard) in group \(record.group) \(what)",
            event: .plain(.retainedCopy),
            group: record.group, operation: record.operation, shard: record.shard, now: now,
            into: &effects)
        store(transaction, then: .nothing, into: &effects)
        for operation in operations.open where [.forming, .merging].contains(operation.record.step)
        {
            operations.wake(operation.record.id)
        }
    }

    private mutating func keep(_ sent: UInt64, of id: OperationID, now: Instant) {
        let again = now + settings.commandTimeout
        leftovers.update(id) { status in
            outbox.forget(status.command)
            status.command = sent
            status.sendAgainAt = again
        }
    }

    private mutating func note(_ text: String, ofFormer id: OperationID) {
        leftovers.update(id) { $0.note = text }
    }
}
