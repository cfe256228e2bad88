import KVBase
import ShardCore

/// An operation that took longer than `RouterTuning.slowAfter`.
struct SlowOperation: Hashable, Sendable {
    /// A period that the operation spent at one node, or held in the router.
    struct Stay: Hashable, Sendable {
        /// The node at which the operation spent this period, or `.none` if it was held in the router.
        var node: NodeID
        var took: Nanoseconds
        /// Why the operation had to be retried after this period at a node; nil for a period in the router and for the
        /// last attempt.
        var reason: RetryReason?
    }

    var table: TableID
    var group: GroupID
    /// The operation's key, truncated to `RequestRouter.keyBytesMax` bytes. Empty for scan pages, transactions,
    /// programs and multi-key reads.
    var key: Bytes
    /// The periods that the operation spent at nodes or in the router, oldest first.
    var stays: [Stay]
}

/// The history of an operation that was held or retried, kept for the slow log.
struct OperationTrail: Sendable {
    /// The maximum number of periods in `stays`. The history is bounded, since an operation that no node accepts is
    /// retried many times.
    static let staysMax = 16

    var stays: [SlowOperation.Stay] = []
    var until: Instant
}

extension RequestRouter {
    static let keyBytesMax = 64

    /// Returns the last slow operation of the destination's reply slot that has ended in this turn, if any.
    func slowOperation(of destination: Destination) -> SlowOperation? {
        slow[SlotKey(destination)]
    }

    /// Forgets this turn's slow operations. Call at the end of each turn, after the slow log has recorded them.
    mutating func forgetSlow() { if !slow.isEmpty { slow.removeAll() } }

    struct SlotKey: Hashable {
        var client: UInt32
        var slot: UInt32

        init(_ destination: Destination) { (client, slot) = (destination.client, destination.slot) }
    }

    /// Records for the slow log the time that the operation has just spent at a node if `isSent`, or else held in the
    /// router. `reason` is why it must be retried.
    mutating func leave(_ index: UInt32, _ reason: RetryReason? = nil, isSent: Bool) {
        guard tuning.slowAfter > .zero else { return }
        let operation = operations[Int(index)]
        var trail = trails[operation.serial] ?? OperationTrail(until: operation.submitted)
        if trail.stays.count < OperationTrail.staysMax, isSent || stepTime > trail.until {
            trail.stays.append(
                SlowOperation.Stay(
                    node: isSent ? links[Int(operation.link)].node : .none,
                    took: stepTime - trail.until, reason: reason))
        }
        trail.until = stepTime
        trails[operation.serial] = trail
    }

    /// Records the history of an ending operation, if it was slow. Call before its bytes are freed.
    mutating func recordEnd(of index: UInt32) {
        guard tuning.slowAfter > .zero, operations[Int(index)].code != .wait,
            stepTime - operations[Int(index)].submitted > tuning.slowAfter
        else { return }
        let operation = operations[Int(index)]
        let trail = trails[operation.serial]
        let last = SlowOperation.Stay(
            node: operation.state == .sent ? links[Int(operation.link)].node : .none,
            took: stepTime - (trail?.until ?? operation.submitted), reason: nil)
        var key: Bytes = []
        if !operation.code.isPlanned {
            key = withKey(of: index) { Bytes($0.prefix(Self.keyBytesMax)) }
        }
        slow[SlotKey(operation.destination)] = SlowOperation(
            table: operation.table, group: operation.group, key: key,
            stays: (trail?.stays ?? []) + [last])
    }
}
