// Predicts whether restores would start, by starting them on a copy of the controller.

import KVBase

public struct RestoreRehearsal {
    public enum Verdict: Equatable, Sendable {
        case starts
        /// An earlier attempt is restoring the same recovery point.
        case running(OperationID)
        /// An earlier attempt has already restored the same recovery point.
        case restored
        case refused(DatabaseError)
    }

    private var cluster: ClusterRecords
    /// Collects the commands and metadata writes of the rehearsed restores, which are never carried out.
    private var outbox: Outbox

    /// Copies the controller and applies `settings`, the runtime settings that will change before the restores start.
    public init(
        _ controller: Controller, settings: [(name: String, value: String)] = [], now: Instant
    ) {
        (cluster, outbox) = (controller.records, controller.outbox)
        cluster.now = now
        _ = cluster.adopt(settings)
    }

    /// Starts the restore on the copy of the controller's state, and returns the outcome. Restores that were rehearsed
    /// earlier count as started. The real cluster is not changed.
    public mutating func start(_ request: RestoreRequest) -> Verdict {
        if request.keepsID, let earlier = earlierAttempt(request) {
            return earlier.isFinished ? .restored : .running(earlier.id)
        }
        do throws(DatabaseError) {
            try RestoreAdmission.restore(request, RequestID(0), &cluster, &outbox)
            return .starts
        } catch {
            return .refused(error)
        }
    }

    private func earlierAttempt(_ request: RestoreRequest) -> OperationRecord? {
        guard let table = cluster.tables.id(named: request.name),
            let record = cluster.operations.elements.last(where: {
                $0.record.restore?.table == table
            })?.record, let work = record.restore, work.records == request.records,
            work.restorePoints.map(\.floor) == request.recoveryPoints,
            work.skipsGaps == request.skipsGaps,
            record.step != .copying || work.location == request.location
        else { return nil }
        return record
    }
}
