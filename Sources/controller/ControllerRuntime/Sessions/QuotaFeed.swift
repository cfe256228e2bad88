// Sends routers their shares of the quotas.

import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore
import WireProtocol

/// Lasts for one term of acting. A cluster without quotas exchanges no frames about them.
struct QuotaFeed {
    /// A router with more unsent bytes is skipped until it catches up.
    private static let pendingBytesMax = 1 << 20

    var allocator = QuotaAllocator()
    private var sent: [ConnectionID: [QuotaShare]] = [:]

    mutating func remove(_ router: ConnectionID) {
        allocator.remove(router)
        sent[router] = nil
    }

    /// The shares that have changed. The caller must send them.
    fileprivate mutating func updates(
        of quotas: [Quota], for routers: [ControllerSession], now: Instant
    ) -> [(ControllerSession, [QuotaShare])] {
        let shares = allocator.divide(quotas, among: routers.map(\.id), now: now)
        let updates = zip(routers, shares).filter { router, shares in
            guard router.connection.pendingBytes <= Self.pendingBytesMax else { return false }
            if let last = sent[router.id] { return shares != last }
            // A router that reports still has quotas from an earlier connection or controller.
            return !shares.isEmpty || allocator.hasReport(from: router.id)
        }
        for (router, shares) in updates { sent[router.id] = shares }
        return updates
    }
}

extension ControllerServer {
    func sendQuotaShares() {
        guard controller?.isActing == true, let quotas = controller?.quotas.stored else { return }
        let routers = sessions.values.filter { session in
            guard let peer = session.connection.peer else { return false }
            return peer.role == .router && peer.levels.highest >= FormatVersion.quotas.rawValue
        }
        for (router, shares) in quotaFeed.updates(of: quotas, for: routers, now: loop.now) {
            router.connection.send(.quotaShares) { writer in
                for share in shares { share.encode(into: &writer) }
            }
        }
    }

    func observe(_ usage: [QuotaUsage], from router: ConnectionID) {
        quotaFeed.allocator.observe(usage, from: router, now: loop.now)
    }
}
