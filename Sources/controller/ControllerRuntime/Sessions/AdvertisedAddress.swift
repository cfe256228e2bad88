// Where daemons are on the network, as this controller sees them, and what others are told of it.

import ControllerCore
import EventLoop
import KVBase
import RPC
import ShardCore
import WireProtocol

extension ControllerServer {
    /// Where others reach this controller.
    var ownAddress: String {
        SocketAddress.text(settings.ownAddress, reachedAt: ownHost ?? "127.0.0.1")
    }

    /// The host of this machine for others, when the settings say it.
    static func ownHost(by settings: ControllerServerSettings) -> String? {
        guard let address = try? SocketAddress.parse(settings.ownAddress),
            !address.isEveryInterface, !address.isLoopback
        else { return nil }
        return address.host
    }

    func sighting(of connection: RPCConnection) -> NodeRegistration.Sighting {
        let there = connection.remoteAddress
        guard !there.isLoopback, there.host != connection.localAddress?.host else {
            return NodeRegistration.Sighting(machine: "", host: ownHost)
        }
        return NodeRegistration.Sighting(machine: there.host, host: there.host)
    }

    /// Passes on what the node of the session said of itself.
    func register(_ session: ControllerSession) {
        guard var registration = session.registration else { return }
        registration.sighting = sighting(of: session.connection)
        step(.register(session.id, registration))
    }

    /// As the first daemon from another machine reaches this one, so do others: the nodes here are
    /// told of again. An operator's tool may come by a way that no daemon has.
    func lookAround(_ connection: RPCConnection) {
        guard ownHost == nil, let role = connection.peer?.role, role != .operatorTool,
            !sighting(of: connection).machine.isEmpty,
            let host = connection.localAddress?.host
        else { return }
        ownHost = host
        for session in sessions.values where sighting(of: session.connection).machine.isEmpty {
            register(session)
        }
    }

    /// The routers that are connected to this controller, with addresses for everybody.
    var routers: [Hello] { sessions.values.compactMap(router(on:)) }

    /// Nil unless the peer is a router.
    func router(on session: ControllerSession) -> Hello? {
        guard var router = session.connection.peer, router.role == .router else { return nil }
        let host = sighting(of: session.connection).host ?? "127.0.0.1"
        router.addresses = router.addresses.map { SocketAddress.text($0, reachedAt: host) }
        return router
    }

    /// Tells the core which routers are connected and responsive.
    func observeRouters() {
        guard controller?.isActing == true else { return }
        let now = loop.now
        let routers = sessions.values.filter { !$0.isSilent(now: now) }.compactMap(router(on:))
        step(
            .routers(
                .connected(routers.map { ConnectedRouter(RouterIdentity($0), version: $0.version) })
            ))
    }
}

extension RouterIdentity {
    init(_ hello: Hello) {
        self.init(
            name: hello.name, resp: hello.addresses.first ?? "",
            admin: hello.addresses.dropFirst().first ?? "")
    }
}
