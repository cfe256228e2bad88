import ControllerCore
import KVBase
import RPC
import ShardCore
import WireProtocol

/// The open connections and HTTP calls of a controller. It iterates in the order of acceptance, so that broadcasts do
/// not depend on hash order.
final class SessionTable {
    private(set) var values: [ControllerSession] = []
    /// The HTTP requests that wait for a response.
    var httpCalls: [ConnectionID: HTTPCall] = [:]
    private var byID: [ConnectionID: ControllerSession] = [:]
    private var issued: UInt64 = 0
    private let address: AdvertisedAddress

    init(_ address: AdvertisedAddress) { self.address = address }

    subscript(id: ConnectionID) -> ControllerSession? { byID[id] }

    /// Returns the connection or HTTP call with this ID, or nil once it has closed or has its response.
    func caller(_ id: ConnectionID) -> (any AdminCaller)? { byID[id] ?? httpCalls[id] }

    func issueID() -> ConnectionID {
        issued += 1
        return ConnectionID(issued)
    }

    func add(_ session: ControllerSession) {
        byID[session.id] = session
        values.append(session)
    }

    func remove(_ session: ControllerSession) {
        byID[session.id] = nil
        // Short-lived connections are near the end.
        if let index = values.lastIndex(where: { $0 === session }) { values.remove(at: index) }
    }

    /// The connected routers, with wildcard addresses replaced by ones that other machines can reach.
    var routers: [Hello] { values.compactMap(router(on:)) }

    /// Returns the peer's hello with wildcard addresses replaced by reachable ones, or nil unless it is a router.
    func router(on session: ControllerSession) -> Hello? {
        guard var router = session.connection.peer, router.role == .router else { return nil }
        let host = address.sighting(of: session.connection).host ?? "127.0.0.1"
        router.addresses = router.addresses.map { SocketAddress.text($0, reachedAt: host) }
        return router
    }
}

extension RouterIdentity {
    init(_ hello: Hello) {
        self.init(
            name: hello.name, resp: hello.addresses.first ?? "",
            admin: hello.addresses.dropFirst().first ?? "")
    }
}
