// Resolves in-doubt writes by asking the next leader for their outcome.
//
// A write can be logged in one term only (`RequestNumber`). Once a later leader serves, its log
// shows whether the write took effect, and a missing write is safe to retry.

import KVBase
import ShardCore

/// The outcome of an in-doubt write, as reported by the group's leader.
struct WriteResolution: Sendable {
    /// The write's index among the router's pending operations. It and `serial` are echoed from the `WriteInquiry`.
    var token: UInt32
    var serial: UInt32
    /// The outcome of the write. `.unavailable` means that it did not and will not take effect, and `.unknownOutcome`
    /// that the leader cannot tell. Any other value is the write's result, with nil for success.
    var error: ErrorCode?
    /// Whether the report includes the record from before the write, which answers earlier reads of the key.
    var hasPrevious: Bool

}

/// The responses to deliver after a leader has reported the outcome of an in-doubt write (`WriteResolution`): to the
/// write itself, and to the client's earlier reads of its key, which get the record from before the write.
struct ResolvedReplies: Equatable, Sendable {
    var write: ResponseVerdict
    var reads: [ResponseVerdict] = []
}

extension RequestRouter {
    // MARK: What is known

    func lastAnswered(of group: GroupID) -> UInt32 {
        group.rawValue < answered.count ? answered[Int(group.rawValue)] : 0
    }

    /// Records the write at `index` as the last write that its group has answered. Call this when the write took
    /// effect, or its condition did not hold.
    mutating func recordResponse(to index: UInt32) {
        let group = Int(operations[Int(index)].group.rawValue)
        if group >= answered.count {
            answered += Array(repeating: 0, count: group + 1 - answered.count)
        }
        answered[group] = UInt32(truncatingIfNeeded: operations[Int(index)].serial)
    }

    // MARK: Asking

    /// Adds to `doubtful` the groups that have unanswered writes that were sent to a former leader, so that `ask`
    /// inquires about them at the new leader.
    mutating func findWritesInDoubt() {
        guard name != nil else { return }
        var groups: Set<GroupID> = []
        forEachInFlight { _, operation in
            guard operation.isNumbered, !groups.contains(operation.group),
                let leader = map.leader(of: operation.group), leader.term > operation.leaderTerm
            else { return }
            groups.insert(operation.group)
        }
        doubtful.formUnion(groups)
    }

    /// Marks a numbered write as in doubt, because the node that it was sent to will not report its outcome.
    mutating func lose(_ index: UInt32) {
        leave(index, .connectionLost, isSent: true)
        leaveLink(index)
        operations[Int(index)].state = .lost
        doubtful.insert(operations[Int(index)].group)
    }

    /// Asks a new leader about all unanswered writes that were sent to its predecessors. This repeats with each of its
    /// leader notices, since a response may be lost.
    mutating func ask(
        _ leader: GroupLeader, now: Instant, into effects: inout RouterEffects
    ) {
        guard let name, doubtful.contains(leader.group), map.leader(of: leader.group) == leader,
            let link = linkIndex(of: leader.node), links[Int(link)].isOpen
        else { return }
        let sameKey = pendingByKey()
        var writes: [WriteInquiry.Write] = []
        var unresolvable: [UInt32] = []
        forEachInFlight { index, operation in
            guard operation.group == leader.group, operation.isNumbered else { return }
            if operation.leaderTerm == leader.term {
                // The node still leads, and may yet receive the write from the broken connection.
                if operation.state == .lost { unresolvable.append(index) }
            } else if operation.state == .lost || operation.link != link {
                writes.append(
                    WriteInquiry.Write(
                        token: index, serial: UInt32(truncatingIfNeeded: operation.serial),
                        after: operation.after,
                        wantsPrevious: sameKey[orderKey(index)]!.haveReads))
            }
        }
        for index in unresolvable { failLost(index, at: leader.node, into: &effects) }
        // Others of their clients may have waited for these.
        if !unresolvable.isEmpty { retryHeld(now: now, routesChanged: true, into: &effects) }
        if writes.isEmpty { doubtful.remove(leader.group) }
        while !writes.isEmpty {
            let some = writes.prefix(WriteInquiry.writesMax)
            writes.removeFirst(some.count)
            effects.inquiries.append(
                (
                    leader.node,
                    WriteInquiry(
                        group: leader.group, router: name, term: leader.term, writes: Array(some))
                ))
        }
    }

    private mutating func failLost(
        _ index: UInt32, at node: NodeID, into effects: inout RouterEffects
    ) {
        fail(
            index,
            DatabaseError(
                .unknownOutcome,
                "\(nodeName(node)) cannot tell whether the write was applied"),
            into: &effects)
    }

    // MARK: Answers

    /// Handles the outcomes reported by `node`, which leads `group` in `term`, and returns the replies that each one
    /// yields. Writes that had no effect are sent again.
    mutating func receive(
        _ resolutions: [WriteResolution], from node: NodeID, of group: GroupID, in term: Term,
        now: Instant,
        into effects: inout RouterEffects
    ) -> [ResolvedReplies] {
        stepTime = now
        var sameKey = pendingByKey()
        let verdicts = resolutions.map { resolution -> ResolvedReplies in
            let dropped = ResolvedReplies(write: .dropped)
            guard resolution.token < operations.count else { return dropped }
            let operation = operations[Int(resolution.token)]
            guard operation.isInFlight, operation.isNumbered,
                UInt32(truncatingIfNeeded: operation.serial) == resolution.serial,
                // Otherwise the write was resent, and the resolution concerns an earlier attempt.
                operation.group == group, operation.leaderTerm < term
            else { return dropped }
            let hash = orderKey(resolution.token)
            // Earlier reads of the key would see the write if they were resent.
            let reads = pass(through: resolution.token, in: &sameKey[hash]!)
            if resolution.error == .unavailable {
                sendAgain(resolution.token, now: now)
                return ResolvedReplies(write: .held)
            }
            // Only the former leader can confirm `ACKS ALL`. After a transfer, its response may still be in flight.
            let awaitsFormerLeader =
                operation.flags.contains(.acksAll) && resolution.error == nil
                && operation.state == .sent
                && now - operation.submitted < tuning.formerLeaderTimeout
            guard resolution.error.settlesWrite, !awaitsFormerLeader,
                reads.isEmpty || resolution.hasPrevious && !sameKey[hash]!.isBlocked
            else {
                if operation.state == .lost {
                    for read in reads { fail(read, Self.wasOvertaken, into: &effects) }
                    sameKey[hash]!.reads = []
                    failLost(resolution.token, at: node, into: &effects)
                }
                sameKey[hash]!.isBlocked = !sameKey[hash]!.reads.isEmpty
                return dropped
            }
            if operation.flags.contains(.acksAll), resolution.error == nil {
                sameKey[hash]!.reads = []
                let answered = reads.map { end($0) }
                failForAll(resolution.token, isAnswered: false, into: &effects)
                return ResolvedReplies(write: .dropped, reads: answered)
            }
            sameKey[hash]!.reads = []
            var verdict = ResolvedReplies(write: .dropped)
            verdict.reads = reads.map { end($0) }
            failOvertaken(by: resolution.token, into: &effects)
            recordResponse(to: resolution.token)
            verdict.write = end(resolution.token)
            return verdict
        }
        resendReads(now: now)
        retryHeld(now: now, routesChanged: true, into: &effects)
        return verdicts
    }

    /// Advances `sameKey` through its operations up to and including the one at the index `write`, and returns the
    /// indexes of the unanswered reads before that write.
    private func pass(through write: UInt32, in sameKey: inout SameKeyRequests) -> [UInt32] {
        while sameKey.next < sameKey.operations.count {
            let (index, serial) = sameKey.operations[sameKey.next]
            sameKey.next += 1
            if index == write { break }
            let operation = operations[Int(index)]
            // Another operation may have reused the index.
            guard operation.serial == serial, operation.isInFlight || operation.state == .held
            else { continue }
            if !operation.isWrite {
                sameKey.reads.append(index)
            } else if operation.isInFlight, !sameKey.reads.isEmpty {
                sameKey.isBlocked = true
            }
        }
        return sameKey.reads
    }

    /// Ends an operation whose outcome the next leader has reported.
    private mutating func end(_ index: UInt32) -> ResponseVerdict {
        let operation = operations[Int(index)]
        recordEnd(of: index)
        if operation.state == .sent { abandon(index) } else { release(index) }
        return .deliver(operation.destination, operation.code, submitted: operation.submitted)
    }

    /// Groups the pending operations by `orderKey`.
    private func pendingByKey() -> [UInt64: SameKeyRequests] {
        var sameKey: [UInt64: SameKeyRequests] = [:]
        var index = oldest
        while index != PendingOperation.none {
            let operation = operations[Int(index)]
            if operation.code != .list, !operation.isStale {
                sameKey[orderKey(index), default: SameKeyRequests()].add(index, operation)
            }
            index = operation.newer
        }
        return sameKey
    }
}

/// One client's outstanding requests for one key.
private struct SameKeyRequests {
    /// The index and serial of each operation, in order of submission.
    var operations: [(UInt32, UInt64)] = []
    var haveReads = false
    /// The position in `operations` of the first operation that `RequestRouter.pass` has not visited yet.
    var next = 0
    /// The indexes of the unanswered reads among the operations before the position `next`.
    var reads: [UInt32] = []
    /// Whether a write with an unknown outcome follows some of `reads`, so that the values that they must return are
    /// unknown too.
    var isBlocked = false

    mutating func add(_ index: UInt32, _ operation: PendingOperation) {
        operations.append((index, operation.serial))
        if !operation.isWrite { haveReads = true }
    }
}
