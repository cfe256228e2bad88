// Setting and removing quotas.

import KVBase
import SecurityCore
import SettingsCore
import ShardCore

extension QuotaResource {
    /// Parses a limit as operators write it; 0 for `none`.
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

extension Controller {
    public func exists(_ subject: QuotaSubject) -> Bool {
        let name = subject.name
        return switch subject.kind {
        case .user: name == User.defaultName || security.state.user(named: name) != nil
        case .table: DatabaseID(tableName: name) != nil || tables.id(named: name) != nil
        }
    }

    mutating func changeQuota(
        _ change: QuotaChange, _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        try requireFormatVersion(.quotas, for: "quotas")
        let key = StoreKey.quota(change.subject)
        var transaction = MetadataTransaction()
        let text: String
        if let quota = try quotas.accept(change) {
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
        decide(text, event: .plain(.quotaChanged), table: table, now: now, into: &effects)
        store(transaction, then: .quotas(quotas.accepted, request), into: &effects)
    }
}
