import AdminAPI
import ControllerCore
import EventLoop
import KVBase
import ShardCore

/// Handles the verbs of `kvctl quota`.
struct QuotaVerbs {
    let context: AdminContext
    let feed: QuotaFeed

    func listQuotas(_ call: APICall<API.ListQuotas>) throws(DatabaseError) {
        let controller = try context.controller()
        let views = controller.quotas.stored.map { quota in
            let (subject, limits) = (quota.subject, quota.limits)
            let (used, refused) = feed.allocator.totals(of: subject, now: context.core.loop.now)
            return QuotaView(
                kind: subject.kind.name, name: subject.name, exists: controller.exists(subject),
                requestsLimit: Nullable(limits.requests == 0 ? nil : limits.requests),
                bytesLimit: Nullable(limits.bytes == 0 ? nil : limits.bytes),
                requests: used.requests, bytes: used.bytes, refused: refused)
        }
        call.succeed(QuotasView(quotas: views))
    }

    func setQuota(_ call: APICall<API.SetQuota>) throws(DatabaseError) {
        let requests = try call.request.requests.map(QuotaResource.requests.parseLimit)
        let bytes = try call.request.bytes.map(QuotaResource.bytes.parseLimit)
        context.submit(
            .quota(
                .set(
                    try quotaSubject(call.request.kind, call.request.name), requests: requests,
                    bytes: bytes)), call)
    }

    func removeQuota(_ call: APICall<API.RemoveQuota>) throws(DatabaseError) {
        context.submit(
            .quota(.remove(try quotaSubject(call.request.kind, call.request.name))), call)
    }

    private func quotaSubject(_ kind: String, _ name: String) throws(DatabaseError) -> QuotaSubject
    {
        guard let kind = QuotaSubject.Kind.allCases.first(where: { $0.name == kind })
        else { throw DatabaseError(.invalidRequest, "the argument kind must be user or table") }
        return QuotaSubject(kind, name)
    }
}
