// Where operations were that took long: each node that had one, or what it waited for.

import KVBase
import ShardCore

/// An operation that took longer than `RouterTuning.slowAfter`.
struct SlowOperation: Hashable, Sendable {
    /// A node had it, or it waited.
    struct Stay: Hashable, Sendable {
        /// `.none`: no node could have it.
        var node: NodeID
        var took: Nanoseconds
        /// Why it had to go on from there; nil for what it waited for, and for where it was answered.
        var reason: RetryReason?
    }

    var table: TableID
    var group: GroupID
    /// The client's key, truncated if it is long. Empty for lists and transactions.
    var key: Bytes
    /// In order.
    var stays: [Stay]
}

/// The attempts of an operation that was not answered at the first one.
struct OperationTrail: Sendable {
    /// The history is bounded, since an operation that no node accepts is retried many times.
    static let staysMax = 16

    var stays: [SlowOperation.Stay] = []
    var until: Instant
}

extension RequestRouter {
    static let keyBytesMax = 64

    /// Returns the slot's last slow operation that has ended since `forgetSlow`.
    func slowOperation(of destination: Destination) -> SlowOperation? {
        slow[SlotKey(destination)]
    }

    /// Call at the end of each turn, when the slow log has its entries.
    mutating func forgetSlow() { if !slow.isEmpty { slow.removeAll() } }

    struct SlotKey: Hashable {
        var client: UInt32
        var slot: UInt32

        init(_ destination: Destination) { (client, slot) = (destination.client, destination.slot) }
    }

    /// The operation goes on from the node that has it (`isSent`), or from waiting for one.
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

    /// Notes the way of an operation that ends now, if it is slow. It has its bytes still.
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
