// The verbs of `kvctl quota`.

import ControllerCore
import EventLoop
import KVBase
import ShardCore

/// All figures are per second, over all routers.
private struct QuotaView: Encodable {
    var kind: String
    var name: String
    var exists: Bool
    var requestsLimit: Nullable<UInt64>
    var bytesLimit: Nullable<UInt64>
    var requests: UInt64
    var bytes: UInt64
    var refused: UInt64
}

extension ControllerServer {
    func listQuotas(_ call: AdminCall) throws(DatabaseError) {
        guard let controller else { throw notActing }
        let views = controller.quotas.stored.map { quota in
            let (subject, limits) = (quota.subject, quota.limits)
            let (used, refused) = quotaFeed.allocator.totals(of: subject, now: loop.now)
            return QuotaView(
                kind: subject.kind.name, name: subject.name, exists: controller.exists(subject),
                requestsLimit: Nullable(limits.requests == 0 ? nil : limits.requests),
                bytesLimit: Nullable(limits.bytes == 0 ? nil : limits.bytes),
                requests: used.requests, bytes: used.bytes, refused: refused)
        }
        call.succeed(["quotas": views])
    }

    func setQuota(_ call: AdminCall) throws(DatabaseError) {
        let requests = try call.arguments.requests.map(QuotaResource.requests.parseLimit)
        let bytes = try call.arguments.bytes.map(QuotaResource.bytes.parseLimit)
        submit(.quota(.set(try quotaSubject(call), requests: requests, bytes: bytes)), call)
    }

    func removeQuota(_ call: AdminCall) throws(DatabaseError) {
        submit(.quota(.remove(try quotaSubject(call))), call)
    }

    private func quotaSubject(_ call: AdminCall) throws(DatabaseError) -> QuotaSubject {
        guard let kind = QuotaSubject.Kind.allCases.first(where: { $0.name == call.arguments.kind })
        else { throw DatabaseError(.invalidRequest, "the argument kind is user or table") }
        return QuotaSubject(kind, try required(call.arguments.name, "name"))
    }
}
