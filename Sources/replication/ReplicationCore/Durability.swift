import KVBase

/// Tracks which of a replica's state is on disk. Invariant: a message that depends on state which
/// is not durable yet is in `held`, and has not been sent.
struct Durability: Sendable {
    /// The term that is durable on disk, together with its vote.
    private(set) var term: Term
    /// The index up to which the current log is durable on disk.
    private(set) var index: LogIndex
    private(set) var issued = PersistTicket(0)
    private(set) var completed = PersistTicket(0)

    // Set during a step, turned into a persist at its end.
    var hardStateChanged = false
    /// The index of the first entry appended in this step; nil if none was.
    var firstNew: LogIndex?
    var snapshot: LogPosition?
    /// This step's outgoing messages that may be sent only once all state so far, including this step's, is durable.
    var waiting: [(to: ReplicaID, message: Message)] = []

    private var outstanding: [(ticket: PersistTicket, term: Term, last: LogIndex)] = []
    private var held: [(ticket: PersistTicket, to: ReplicaID, message: Message)] = []
    /// The most messages that wait for the disk. Further ones are dropped, which the protocol
    /// survives like any loss.
    private static let heldMax = 4_096

    init(term: Term, index: LogIndex) {
        self.term = term
        self.index = index
    }

    var isDirty: Bool { hardStateChanged || firstNew != nil || snapshot != nil }

    /// Records that the entries from `first` on are about to be replaced.
    mutating func truncated(from first: LogIndex) {
        let last = first.previous()
        index = min(index, last)
        for position in outstanding.indices where outstanding[position].last > last {
            outstanding[position].last = last
        }
        if let new = firstNew, new > first { firstNew = first }
    }

    /// Records that a snapshot at `position`, which the engine holds durably, replaced the log. The snapshot counts as
    /// durable only once the log records it too, since only the log can reveal an engine that was restored from a copy.
    mutating func reset(to position: LogPosition) {
        index = .none
        for slot in outstanding.indices { outstanding[slot].last = .none }
        firstNew = nil
        snapshot = position
    }

    mutating func appended(_ index: LogIndex) {
        if firstNew == nil { firstNew = index }
    }

    mutating func issue(term: Term, last: LogIndex) -> PersistTicket {
        issued = PersistTicket(issued.number + 1)
        outstanding.append((issued, term, last))
        return issued
    }

    /// Marks this ticket and all earlier ones as durable, since tickets complete in order.
    mutating func complete(_ ticket: PersistTicket) {
        guard ticket > completed, ticket <= issued else { return }
        completed = ticket
        var count = 0
        while count < outstanding.count, outstanding[count].ticket <= ticket {
            term = max(term, outstanding[count].term)
            index = max(index, outstanding[count].last)
            count += 1
        }
        outstanding.removeFirst(count)
    }

    /// Moves this step's `waiting` messages to `held` until the outstanding disk writes complete, or sends them at once
    /// if there are none. Messages beyond `heldMax` are dropped.
    mutating func hold(into effects: inout Effects) {
        for item in waiting {
            if completed == issued {
                effects.messages.append(item)
            } else if held.count < Self.heldMax {
                held.append((issued, item.to, item.message))
            }
        }
        waiting.removeAll(keepingCapacity: true)
    }

    /// Sends the held messages whose disk writes have completed. Messages of a term before `term` are dropped, and of
    /// consecutive append acknowledgements to one leader only the last is sent.
    mutating func release(term: Term, into effects: inout Effects) {
        var count = 0
        while count < held.count, held[count].ticket <= completed { count += 1 }
        for index in 0..<count where held[index].message.term >= term {
            let item = held[index]
            if item.message.isAcknowledgement, index + 1 < count,
                held[index + 1].to == item.to, held[index + 1].message.isAcknowledgement
            {
                continue
            }
            effects.messages.append((item.to, item.message))
        }
        held.removeFirst(count)
    }
}

extension Message {
    fileprivate var isAcknowledgement: Bool {
        if case .appendResponse(_, true, _, _) = self { return true }
        return false
    }
}

extension Replica {
    mutating func persisted(
        _ ticket: PersistTicket, now: Instant, into effects: inout Effects
    ) {
        durability.complete(ticket)
        durability.release(term: hardState.term, into: &effects)
        switch role {
        case .candidate: maybeWin(now: now, into: &effects)
        case .leader: maybeCommit(now: now, into: &effects)
        case .follower, .learner, .preCandidate: break
        }
    }

    /// Sends a message once all of the replica's state so far is durable, as votes and acknowledgements require.
    mutating func sendWhenDurable(_ message: Message, to replica: ReplicaID) {
        durability.waiting.append((replica, message))
    }

    /// Ends a step: emits new state to persist, then dependent messages, then committed entries.
    mutating func flush(into effects: inout Effects) {
        if let position = durability.snapshot {
            durability.snapshot = nil
            let ticket = durability.issue(term: .none, last: position.index)
            effects.persists.append(Persist(ticket: ticket, snapshot: position))
        }
        if durability.isDirty {
            var persist = Persist(
                ticket: durability.issue(term: hardState.term, last: log.lastIndex))
            if durability.hardStateChanged { persist.hardState = hardState }
            if let first = durability.firstNew {
                if let shared = leadership?.sharedSlice, shared.first == first,
                    shared.last == log.lastIndex
                {
                    persist.entries = shared.entries
                } else {
                    persist.entries = log.slice(from: first)
                }
            }
            durability.hardStateChanged = false
            durability.firstNew = nil
            effects.persists.append(persist)
        }
        leadership?.sharedSlice = nil
        if !durability.waiting.isEmpty { durability.hold(into: &effects) }
        deliver(into: &effects)
    }

    /// Delivers committed entries, but only those that are durable here, because the engine must
    /// never be ahead of this replica's log.
    private mutating func deliver(into effects: inout Effects) {
        let ready = min(commit, durability.index)
        guard ready > delivered else { return }
        effects.committed.append(contentsOf: log.slice(from: delivered.next(), through: ready))
        delivered = ready
    }
}
