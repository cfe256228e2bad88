// The quotas in the metadata.

import KVBase
import SecurityCore
import ShardCore

public enum QuotaChange: Hashable, Sendable {
    /// Nil keeps a limit as it is, and 0 lifts it.
    case set(QuotaSubject, requests: UInt64?, bytes: UInt64?)
    case remove(QuotaSubject)

    var subject: QuotaSubject {
        switch self {
        case .set(let subject, _, _), .remove(let subject): subject
        }
    }
}

public struct Quotas: Sendable {
    /// The most quotas in a cluster. It bounds the work of dividing them, and the number of series that routers export.
    static let countMax = 1_000

    /// The durable quotas, sorted by subject.
    public private(set) var stored: [Quota]
    /// The quotas including changes that are not durable yet.
    private(set) var accepted: [Quota]

    init(_ quotas: [Quota]) {
        stored = quotas.sorted { $0.subject < $1.subject }
        accepted = stored
    }

    /// Returns the subject's quota after the change, or nil if it is removed.
    mutating func accept(_ change: QuotaChange) throws(DatabaseError) -> Quota? {
        let subject = change.subject
        try Self.checkName(of: subject)
        let index = accepted.firstIndex { $0.subject == subject }
        guard case .set(_, let requests, let bytes) = change else {
            guard let index else { throw DatabaseError(.refused, "\(subject) has no quota") }
            accepted.remove(at: index)
            return nil
        }
        let old = index.map { accepted[$0].limits } ?? QuotaAmounts()
        let limits = QuotaAmounts(requests: requests ?? old.requests, bytes: bytes ?? old.bytes)
        guard limits != QuotaAmounts() else {
            throw DatabaseError(
                .refused, "a quota needs at least one limit; to lift both, use kvctl quota remove")
        }
        for resource in QuotaResource.allCases where limits[resource] > QuotaAmounts.max {
            let maximum = "\(QuotaAmounts.max)" + (resource == .bytes ? " (1TiB)" : "")
            throw DatabaseError(
                .invalidRequest,
                "the limit on \(resource.rawValue) must be at most \(maximum) per second")
        }
        let quota = Quota(subject, limits)
        if let index {
            accepted[index] = quota
        } else if accepted.count < Self.countMax {
            accepted.insert(quota, at: accepted.count { $0.subject < subject })
        } else {
            throw DatabaseError(.refused, "a cluster can have at most \(Self.countMax) quotas")
        }
        return quota
    }

    /// Records that `quotas`, an earlier value of `accepted`, is now durable.
    mutating func didStore(_ quotas: [Quota]) { stored = quotas }

    private static func checkName(of subject: QuotaSubject) throws(DatabaseError) {
        let name = subject.name
        let isValid =
            switch subject.kind {
            case .user: Identity.isValidName(name)
            case .table:
                DatabaseID(tableName: name) != nil
                    || Bytes(name.utf8).withUnsafeBytes(Limits.isValidTableName)
            }
        guard isValid else {
            throw DatabaseError(
                .invalidRequest, "'\(name.prefix(64))' is not a valid \(subject.kind.name) name")
        }
    }
}
