import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore
import WireProtocol

/// Sends routers their shares of the quotas. A cluster without quotas exchanges no frames about them.
final class QuotaFeed {
    /// The most unsent bytes on a router's connection. Beyond that, the router gets no new quota shares until it
    /// catches up.
    private static let pendingBytesMax = 1 << 20

    private let core: CoreDriver
    private let sessions: SessionTable
    private(set) var allocator = QuotaAllocator()
    private var sent: [ConnectionID: [QuotaShare]] = [:]

    init(core: CoreDriver, sessions: SessionTable) {
        self.core = core
        self.sessions = sessions
    }

    func standDown() { (allocator, sent) = (QuotaAllocator(), [:]) }

    func remove(_ router: ConnectionID) {
        allocator.remove(router)
        sent[router] = nil
    }

    func observe(_ usage: [QuotaUsage], from router: ConnectionID) {
        allocator.observe(usage, from: router, now: core.loop.now)
    }

    func sendShares() {
        guard core.controller?.isActive == true, let quotas = core.controller?.quotas.stored else {
            return
        }
        let routers = sessions.values.filter { $0.connection.peer?.role == .router }
        for (router, shares) in updates(of: quotas, for: routers, now: core.loop.now) {
            router.connection.send(.quotaShares) { writer in
                for share in shares { share.encode(into: &writer) }
            }
        }
    }

    /// Divides the quotas among the routers, and returns each router whose shares have changed with its new shares,
    /// recording them as sent. Routers with more than `pendingBytesMax` unsent bytes are left out.
    private func updates(
        of quotas: [Quota], for routers: [ControllerSession], now: Instant
    ) -> [(ControllerSession, [QuotaShare])] {
        let shares = allocator.divide(quotas, among: routers.map(\.id), now: now)
        let updates = zip(routers, shares).filter { router, shares in
            guard router.connection.pendingBytes <= Self.pendingBytesMax else { return false }
            if let last = sent[router.id] { return shares != last }
            // A router that reports usage still has quotas from an earlier connection or controller, which must be
            // cleared.
            return !shares.isEmpty || allocator.hasReport(from: router.id)
        }
        for (router, shares) in updates { sent[router.id] = shares }
        return updates
    }
}
