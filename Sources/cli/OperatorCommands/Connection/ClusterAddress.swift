import Glibc
import OperatorClient

/// Finds a cluster's controllers and its client certificate in flags, the environment and saved contexts.
enum ClusterAddress {
    /// Returns the list of addresses in `flag`, or else in the environment variable.
    static func list(_ flag: String, _ variable: String, _ invocation: Invocation) -> [String] {
        let list = invocation.string(flag) ?? getenv(variable).map { String(cString: $0) } ?? ""
        return list.split { $0 == "," || $0 == " " }.map(String.init)
    }

    /// Reads the description of the local test cluster (playground) in `directory`. Throws if it lists no controller.
    static func playground(_ directory: String) throws(Failure) -> PlaygroundFile {
        let file = try failing(PlaygroundFile(directory: directory))
        guard !file.controllers.isEmpty else {
            throw Failure(.refused, "the playground in \(directory) has no controller configured")
        }
        return file
    }

    /// The controllers from flags or the environment, or else from a context; empty if none is named.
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

    /// Returns the controllers' RPC addresses from the flags, the environment or a saved context. Throws a usage error
    /// if there are none.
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

    /// Returns the directory of the client certificate from `--identity` or `KVCTL_IDENTITY`.
    static func identity(_ invocation: Invocation) -> String? {
        invocation.string("identity") ?? getenv("KVCTL_IDENTITY").map { String(cString: $0) }
    }

    /// Returns the client certificate to use, or nil to connect anonymously without TLS.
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
            try failing(ClientIdentity(directory: path))
        }
    }
}
