// One operation of a client on a quorum table, whatever its kind.

import KVBase
import QuorumCore

enum QuorumWork {
    /// An operation on a key that has not begun, because an earlier operation on the key is running, or because it is a
    /// write and the router has no sequencer ID yet.
    case waiting(QuorumOperation.Goal)
    case key(QuorumOperation)
    case page(QuorumListing)

    enum Step {
        case send(QuorumRequest.Content, to: ReplicaID)
        case finished(QuorumEffects.Result)
    }

    /// What the operation does to its key; nil for a page of a scan.
    var goal: QuorumOperation.Goal? {
        switch self {
        case .waiting(let goal): goal
        case .key(let operation): operation.goal
        case .page: nil
        }
    }

    var isWaiting: Bool { if case .waiting = self { true } else { false } }

    /// Whether the operation is complete, so that no replica needs another request.
    var isOver: Bool {
        switch self {
        case .waiting: false
        case .key(let operation): operation.isOver
        case .page(let listing): listing.isOver
        }
    }

    /// The shard epoch that the operation's requests carry; nil before the operation begins.
    var epoch: Epoch? {
        switch self {
        case .waiting: nil
        case .key(let operation): operation.epoch
        case .page(let listing): listing.epoch
        }
    }

    /// When `tick` must be called next; nil before the operation begins.
    var wakeAt: Instant? {
        switch self {
        case .waiting: nil
        case .key(let operation): operation.wakeAt
        case .page(let listing): listing.wakeAt
        }
    }

    mutating func tick(_ key: Bytes, now: Instant, into steps: inout [Step]) {
        switch self {
        case .waiting: break
        case .key(var operation):
            var effects: [QuorumOperation.Effect] = []
            operation.tick(now: now, into: &effects)
            take(operation, key, effects, into: &steps)
        case .page(var listing):
            var effects: [QuorumListing.Effect] = []
            listing.tick(now: now, into: &effects)
            take(listing, effects, into: &steps)
        }
    }

    mutating func place(
        _ placement: QuorumPlacement, _ key: Bytes, now: Instant, into steps: inout [Step]
    ) {
        switch self {
        case .waiting: break
        case .key(var operation):
            var effects: [QuorumOperation.Effect] = []
            operation.setPlacement(placement, now: now, into: &effects)
            take(operation, key, effects, into: &steps)
        case .page(var listing):
            var effects: [QuorumListing.Effect] = []
            listing.setPlacement(placement, now: now, into: &effects)
            take(listing, effects, into: &steps)
        }
    }

    /// Passes a replica's response to the operation, and appends the resulting requests or result to `steps`. `epoch`
    /// is the shard epoch that the request carried; `hasOtherEpoch` means that the replica reported a different epoch.
    mutating func receive(
        _ content: QuorumReply.Content, from replica: ReplicaID, epoch: Epoch,
        hasOtherEpoch: Bool = false, _ key: Bytes, clock: inout QuorumOperation.Clock, now: Instant,
        into steps: inout [Step]
    ) {
        switch (self, content) {
        case (.key(var operation), .key(let reply)):
            var effects: [QuorumOperation.Effect] = []
            operation.receive(
                reply, from: replica, epoch: epoch, hasOtherEpoch: hasOtherEpoch, clock: &clock,
                now: now, into: &effects)
            take(operation, key, effects, into: &steps)
        case (.page(var listing), .page(let page)):
            var effects: [QuorumListing.Effect] = []
            listing.receive(page, from: replica, epoch: epoch, now: now, into: &effects)
            take(listing, effects, into: &steps)
        case (.page(var listing), .key(.notTaken)):
            var effects: [QuorumListing.Effect] = []
            listing.receive(
                nil, from: replica, epoch: epoch, hasOtherEpoch: hasOtherEpoch, now: now,
                into: &effects)
            take(listing, effects, into: &steps)
        default: break
        }
    }

    // MARK: Effects

    private mutating func take(
        _ operation: QuorumOperation, _ key: Bytes, _ effects: [QuorumOperation.Effect],
        into steps: inout [Step]
    ) {
        self = .key(operation)
        for effect in effects {
            switch effect {
            case .send(let request, let replica):
                steps.append(.send(.key(key, request), to: replica))
            case .finished(let outcome):
                steps.append(.finished(Self.result(of: outcome, operation)))
            }
        }
    }

    private mutating func take(
        _ listing: QuorumListing, _ effects: [QuorumListing.Effect], into steps: inout [Step]
    ) {
        self = .page(listing)
        for effect in effects {
            switch effect {
            case .send(let request, let replica): steps.append(.send(.page(request), to: replica))
            case .found(let entries, let end):
                steps.append(.finished(.listed(entries, end: end)))
            case .unavailable: steps.append(.finished(.failed(Self.isUnavailable)))
            }
        }
    }

    private static func result(
        of outcome: QuorumOperation.Outcome, _ operation: QuorumOperation
    ) -> QuorumEffects.Result {
        let cause =
            operation.lackOfSpace.map { "too few replicas acknowledged the write: \($0.message)" }
            ?? isUnavailable.message
        return switch outcome {
        case .read(let holding):
            .found(holding.record.flatMap { $0.values.isEmpty ? nil : $0 })
        case .written(let sequencer): .written(sequencer, hadValue: operation.hadValue)
        case .unavailable:
            .failed(
                DatabaseError(
                    .unavailable, cause + (operation.goal == .read ? "" : "; nothing was written")))
        case .unknown:
            .failed(
                DatabaseError(
                    .unknownOutcome,
                    cause + "; the write may still take effect"))
        case .refused(let error): .failed(error)
        case .repaired: preconditionFailure("clients cannot send repair requests")
        }
    }

    static let isUnavailable = DatabaseError(
        .unavailable, "too few replicas responded in time")
}
