import AdminAPI
import BuildInfo
import ClusterReports
import ControllerCore
import KVBase
import RPC
import WireProtocol

/// Lists the cluster's controllers, builds this controller's hello, and sends admin requests to the others.
final class ControllerPeers {

    private let core: CoreDriver
    let transport: RPCTransport
    private let adminAddress: String
    private let adminScheme: String
    /// The embedded metadata backend, or nil if the metadata is in etcd.
    let metadataRaft: MetadataRaftNode?

    init(core: CoreDriver, transport: RPCTransport, adminAddress: String, adminScheme: String) {
        self.core = core
        self.transport = transport
        self.adminAddress = adminAddress
        self.adminScheme = adminScheme
        metadataRaft = core.backend as? MetadataRaftNode
    }

    /// Returns a description of every controller, including this one.
    func views() -> [ControllerView] {
        core.backend.controllerViews(acting: activeTerm, admin: adminAddress).map(\.placed)
    }

    /// The other controllers that respond.
    func reachable() -> [ControllerView] { views().filter { $0.name != core.name && $0.reachable } }

    func roster() -> ControllersView {
        var view = core.backend.controllersView(acting: activeTerm, admin: adminAddress)
        view.rpc = core.address.text
        view.obstacle = core.obstacle
        view.metadataWentBack = core.metadataWentBack ? true : nil
        view.controllers = view.controllers.map(\.placed)
        return view
    }

    /// The controller term if this controller is active, and otherwise nil.
    private var activeTerm: UInt64? { core.isActive ? core.controller?.term.rawValue ?? 0 : nil }

    func hello() -> Hello {
        Hello(
            role: .controller, cluster: core.backend.cluster,
            node: core.backend.helloNode, name: core.name,
            // Nodes need the scheme to redirect browsers here.
            addresses: [adminAddress, adminScheme], version: BuildInfo.version,
            formatVersions: .supported(from: core.backend.formatUpgrade.admitted),
            supportsTelemetry: true
        )
    }

    /// Sends `request` to the controller at `address`.
    func send<Request: APIRequest>(
        _ request: Request, to address: String, timeout: Nanoseconds,
        over transport: RPCTransport? = nil,
        _ completion: @escaping (Result<Request.Response, DatabaseError>) -> Void
    ) {
        PeerRequest.send(
            request, to: address, transport: transport ?? self.transport,
            hello: Hello(role: .operatorTool, cluster: core.backend.cluster, name: core.name),
            timeout: timeout, completion)
    }
}
