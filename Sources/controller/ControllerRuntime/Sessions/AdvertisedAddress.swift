import KVBase
import RPC
import ShardCore
import WireProtocol

/// The address at which others reach this controller. If the settings name no external host, it is learned from the
/// first daemon that connects from another machine.
final class AdvertisedAddress {
    private let configured: String
    /// The host at which other machines reach this one, or nil until it is known.
    private(set) var host: String?

    init(_ configured: String) {
        self.configured = configured
        if let address = try? SocketAddress.parse(configured), !address.isEveryInterface,
            !address.isLoopback
        {
            host = address.host
        }
    }

    var text: String { SocketAddress.text(configured, reachedAt: host ?? "127.0.0.1") }

    /// Returns where the connection's peer runs. `machine` is its remote host, or empty if it runs on this controller's
    /// machine. `host` is the host at which other machines reach the peer, if known.
    func sighting(of connection: RPCConnection) -> NodeRegistration.Origin {
        let there = connection.remoteAddress
        guard !there.isLoopback, there.host != connection.localAddress?.host else {
            return NodeRegistration.Origin(machine: "", host: host)
        }
        return NodeRegistration.Origin(machine: there.host, host: there.host)
    }

    /// Sets `host`, if it is still unknown, to the local address of a connection from another machine. Returns whether
    /// it did. Connections of tools do not count, because they may take a route that daemons lack.
    func learn(from connection: RPCConnection) -> Bool {
        guard host == nil, let role = connection.peer?.role, role != .operatorTool,
            !sighting(of: connection).machine.isEmpty,
            let local = connection.localAddress?.host
        else { return false }
        host = local
        return true
    }
}
