// The cluster that a command is about.

@_exported import AdminAPI  // Used throughout this module.
import Glibc
import KVBase
import OperatorClient

/// How to reach the cluster that the flags or the environment name.
struct Cluster {
    let controllers: ControllerClient
    /// Routers known without asking a controller (`host:port` of their Redis protocol).
    private let knownRouters: [String]
    /// RPC addresses of nodes, for when no controller can be asked.
    let knownNodes: [String]
    /// By RPC address, as far as they are known without asking.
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
        try failing { () throws(ClientError) in try controllers.call(request, deadline: deadline) }
    }

    /// Sends `request` as a dry run.
    func plan<Request: PlannableRequest>(_ request: Request) throws(Failure) -> APIReply<
        Request.Plan
    > {
        try failing { () throws(ClientError) in try controllers.plan(request, deadline: deadline) }
    }

    /// The undecoded response, for callers that only print or store it.
    func document(_ request: some APIRequest) throws(Failure) -> JSONValue {
        try failing { () throws(ClientError) in
            try controllers.document(request, deadline: deadline)
        }
    }

    /// As `call`, for a request that starts an operation. The controller turns it down as unavailable,
    /// with nothing started, while a group changes its leader. Leader balancing does that at any time.
    func callOutlastingElection<Request: APIRequest>(_ request: Request) throws(Failure)
        -> APIReply<Request.Response>
    {
        // Seconds. Few, because the controller logs each refusal.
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

    /// Connects to a router: the first that accepts. Its password comes from where redis-cli has it.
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

    /// Every daemon that an answer of `status` names, and where its admin server is.
    static func daemons(in status: StatusView) -> [(name: String, admin: String)] {
        let controllers = status.controllers.map { ($0.name, $0.admin) }
        let routers = status.routers.map { ($0.name, $0.admin) }
        let nodes = status.nodes.map { ($0.name, $0.admin) }
        return controllers + routers + nodes
    }

    /// A deadline for one request from now.
    var deadline: Deadline { Deadline(seconds: timeout) }
}

/// Where the cluster is that a command line and the environment name, and who asks.
enum ClusterAddress {
    /// The list that a flag or else the environment gives.
    static func list(_ flag: String, _ variable: String, _ invocation: Invocation) -> [String] {
        let list = invocation.string(flag) ?? getenv(variable).map { String(cString: $0) } ?? ""
        return list.split { $0 == "," || $0 == " " }.map(String.init)
    }

    /// One with controllers.
    static func playground(_ directory: String) throws(Failure) -> PlaygroundFile {
        let file = try failing { () throws(ClientError) in
            try PlaygroundFile(directory: directory)
        }
        guard !file.controllers.isEmpty else {
            throw Failure(.refused, "the playground in \(directory) has no controller configured")
        }
        return file
    }

    /// Of a context only where nothing else names any; empty when none is named at all.
    static func namedControllers(
        _ invocation: Invocation, _ contexts: Contexts
    ) throws(Failure) -> [String] {
        if let directory = invocation.string("dir") {
            return try playground(directory).controllers.map(\.rpc)
        }
        let named = list("controllers", "KVCTL_CONTROLLERS", invocation)
        if !named.isEmpty { return named }
        return try contexts.chosen(invocation)?.context.controllers ?? []
    }

    /// At least one.
    static func controllers(
        _ invocation: Invocation, _ contexts: Contexts
    ) throws(Failure) -> [String] {
        let named = try namedControllers(invocation, contexts)
        if !named.isEmpty { return named }
        throw Failure(
            .usage,
            """
            no cluster specified: use --dir DIR (a playground), \
            --controllers HOST:PORT,... or the environment variable KVCTL_CONTROLLERS.
            If the cluster requires authentication: kvctl user login USER --controllers HOST:PORT,...
            To start a local cluster: kvctl playground up --dir DIR --detach
            """)
    }

    /// The directory that a flag or else the environment gives.
    static func identity(_ invocation: Invocation) -> String? {
        invocation.string("identity") ?? getenv("KVCTL_IDENTITY").map { String(cString: $0) }
    }

    /// Nil: connect anonymously, without TLS.
    static func clientIdentity(
        _ invocation: Invocation, _ contexts: Contexts
    ) throws(Failure) -> ClientIdentity? {
        if let directory = identity(invocation) { return try clientIdentity(in: directory) }
        let named = list("controllers", "KVCTL_CONTROLLERS", invocation)
        guard named.isEmpty || invocation.has("context") else {
            // Use an unexpired login for these controllers; the cluster decides whether one is required.
            let context = contexts.name(of: named).flatMap { contexts.contexts[$0] }
            return try? clientIdentity(in: context?.identity)
        }
        return try clientIdentity(in: try contexts.chosen(invocation)?.context.identity)
    }

    static func clientIdentity(in directory: String?) throws(Failure) -> ClientIdentity? {
        try directory.map { (path) throws(Failure) in
            try failing { () throws(ClientError) in try ClientIdentity(directory: path) }
        }
    }
}
