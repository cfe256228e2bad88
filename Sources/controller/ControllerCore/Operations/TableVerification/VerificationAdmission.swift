import KVBase
import ShardCore

/// Checks a request to verify tables, and starts a `TableVerification`.
enum VerificationAdmission {
    /// Starts verifying the named table, or all tables if `name` is nil. A periodic verification waits meanwhile.
    static func start(
        of name: String?, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, _ request: RequestID?,
        _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        if let running = cluster.operations.open.first(where: {
            $0.record.kind == .verifyTables && !$0.record.isPeriodicVerification
        }) {
            throw cluster.isWorkedOn("the tables", running)
        }
        var scope = TableID.none...(cluster.tables.elements.map(\.id).max() ?? .none)
        if let name {
            guard let id = cluster.tables.id(named: name), cluster.tables.isActive(id) else {
                throw DatabaseError(.tableNotFound, "there is no table named \(name.prefix(140))")
            }
            guard cluster.isVerifiable(id) else {
                throw DatabaseError(
                    .refused,
                    "table \(name) is a quorum table, whose replicas may differ at any time; "
                        + "anti-entropy compares and repairs them continuously")
            }
            scope = id...id
        }
        var record = OperationRecord(
            kind: .verifyTables, step: .verifying, origin: origin, reason: reason)
        record.verification = VerificationRecord(tables: scope, named: name)
        OperationStore.begin(
            OperationChange(record: record), request: request,
            "verifies " + (name.map { "table \($0)" } ?? "all tables"), &cluster, &outbox)
    }
}
