@_exported import AdminAPI  // Used throughout this module.
import Glibc
import KVBase
import OperatorClient
import RESP

/// Sends requests to a cluster, whose addresses come from the flags, the environment or a saved context.
struct Cluster {
    let controllers: ControllerClient
    /// The Redis addresses of the routers that are known without asking a controller.
    private let knownRouters: [String]
    /// RPC addresses of nodes, for when no controller can be asked.
    let knownNodes: [String]
    /// The names of controllers by RPC address, as far as they are known without a request.
    private(set) var controllerNames: [String: String] = [:]
    let timeout: Double

    init(_ invocation: Invocation) throws(Failure) {
        timeout = try invocation.requestTimeout()
        if let directory = invocation.string("dir") {
            let file = try ClusterAddress.playground(directory)
            // Without write access to the directory, the existing certificate is used.
            if file.identity != nil { try? Playground.renewIdentity(in: directory) }
            controllers = ControllerClient(
                addresses: file.controllers.map(\.rpc),
                identity: try ClusterAddress.clientIdentity(
                    in: invocation.string("identity") ?? file.identity(in: directory)))
            knownRouters = file.routers.map(\.resp)
            knownNodes = file.nodes.map(\.rpc)
            for controller in file.controllers { controllerNames[controller.rpc] = controller.name }
            return
        }
        let contexts = try Contexts.read()
        let addresses = try ClusterAddress.controllers(invocation, contexts)
        controllers = ControllerClient(
            addresses: addresses,
            identity: try ClusterAddress.clientIdentity(invocation, contexts))
        knownRouters = []
        knownNodes = ClusterAddress.list("nodes", "KVCTL_NODES", invocation)
    }

    @discardableResult
    func call<Request: APIRequest>(_ request: Request) throws(Failure) -> APIReply<Request.Response>
    {
        try failing(controllers.call(request, deadline: deadline))
    }

    /// Sends `request` to the controller as a dry run, and returns the plan of what it would do.
    func plan<Request: PlannableRequest>(_ request: Request) throws(Failure) -> APIReply<
        Request.Plan
    > {
        try failing(controllers.plan(request, deadline: deadline))
    }

    /// Sends `request` to the controller and returns the response as undecoded JSON, for callers that only print or
    /// store it.
    func document(_ request: some APIRequest) throws(Failure) -> JSONValue {
        try failing(controllers.document(request, deadline: deadline))
    }

    /// Sends `request`, and retries twice if the controller answers `unavailable`. The controller gives that answer,
    /// without starting the operation, while a group changes its leader, which can happen at any time.
    func callOutlastingElection<Request: APIRequest>(_ request: Request) throws(Failure)
        -> APIReply<Request.Response>
    {
        // Seconds before each retry. There are few retries, because the controller logs each refusal.
        var pauses = [0.3, 1.2][...]
        while true {
            do throws(ClientError) {
                return try controllers.call(request, deadline: deadline)
            } catch {
                guard error.kind == .answered(.unavailable), let pause = pauses.popFirst()
                else { throw Failure(error) }
                usleep(UInt32(pause * 1e6))
            }
        }
    }

    /// Connects to the first router that accepts a connection. Like redis-cli, it takes the password from
    /// `REDISCLI_AUTH`.
    func router() throws(Failure) -> RouterConnection {
        let password = getenv("REDISCLI_AUTH").map { Bytes(String(cString: $0).utf8) }
        var addresses = knownRouters
        if addresses.isEmpty {
            addresses = try call(API.Status()).routers.map(\.resp)
        }
        var last = ClientError(.unreachable, "the cluster has no router")
        for address in addresses {
            do throws(ClientError) {
                return try RouterConnection(
                    address: address, identity: controllers.identity, password: password,
                    deadline: Deadline(seconds: timeout))
            } catch {
                last = error
            }
        }
        throw Failure(last)
    }

    /// Sends one Redis command, with the timeout of a request.
    @discardableResult
    func call(_ command: [Bytes], at router: RouterConnection) throws(Failure) -> RESPReply {
        try failing(router.call(command, deadline: deadline))
    }

    /// The name and admin address of every daemon in `status`.
    static func daemons(in status: StatusView) -> [(name: String, admin: String)] {
        let controllers = status.controllers.map { ($0.name, $0.admin) }
        let routers = status.routers.map { ($0.name, $0.admin) }
        let nodes = status.nodes.map { ($0.name, $0.admin) }
        return controllers + routers + nodes
    }

    /// A deadline for one request from now.
    var deadline: Deadline { Deadline(seconds: timeout) }
}

/// Converts the words of a Redis command to bytes.
func redis(_ words: String...) -> [Bytes] { words.map { Bytes($0.utf8) } }
