// The quotas in the metadata.

import KVBase
import SecurityCore
import SettingsCore
import ShardCore

public enum QuotaChange: Hashable, Sendable {
    /// Sets the subject's limits per second. Nil keeps a limit as it is, and 0 lifts it.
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

    /// Validates the change and applies it to `accepted`. Returns the subject's new quota, or nil if it is removed.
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

extension Quotas {
    mutating func apply(
        _ change: QuotaChange, _ request: RequestID, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        let key = StoreKey.quota(change.subject)
        var transaction = MetadataTransaction()
        let text: String
        if let quota = try accept(change) {
            transaction.put(key) { quota.encode(into: &$0) }
            let limits = QuotaResource.allCases.filter { quota.limits[$0] > 0 }
                .map {
                    "\(quota.limits[$0]) \($0.rawValue.dropLast(quota.limits[$0] == 1 ? 1 : 0))/s"
                }
            text = "the operator limited \(change.subject) to \(limits.joined(separator: " and "))"
        } else {
            transaction.changes.append(.delete(key: key))
            text = "the operator removed the quota of \(change.subject)"
        }
        let table = change.subject.kind == .table ? change.subject.name : nil
        outbox.decide(text, event: .plain(.quotaChanged), table: table, in: cluster)
        outbox.store(transaction, then: .quotas(accepted, request))
    }
}

extension QuotaResource {
    /// Parses a quota limit as an operator writes it: a positive number of requests, a size such as `10MiB`, or `none`,
    /// which returns 0.
    public func parseLimit(_ text: String) throws(DatabaseError) -> UInt64 {
        if text == "none" { return 0 }
        func refusal(_ cause: String) -> DatabaseError {
            let form = self == .bytes ? "size, such as 10MiB or 1.5GB" : "whole number"
            return DatabaseError(
                .invalidRequest,
                "the limit on \(rawValue) must be a positive \(form), or none; not "
                    + "'\(text.prefix(64))'\(cause)")
        }
        let limit: UInt64?
        do throws(QuantityError) {
            limit = self == .bytes ? try SizeText.parse(text) : UInt64(text)
        } catch {
            throw refusal(": " + SizeText.explain(error))
        }
        guard let limit, limit > 0 else { throw refusal("") }
        return limit
    }
}
