import AdminAPI

/// Decommissions nodes from the client, for clusters below format version 7, whose active controller may be too old
/// to run the operation. Each step is derived from the cluster's state, so a second run continues where the first
/// one stopped.
public struct LegacyDecommission<Client: DecommissionClient> {
    public typealias Failure = Client.Failure

    /// The maximum number of attempts to start the drain of a node. One refusal is not final: a blocking operation may
    /// start and end between polls.
    private static var attemptsMax: Int { 15 }

    private let client: Client
    /// The original weight and spare status of each node that this run has excluded from placement, kept for a
    /// rollback.
    private var originals: [LeavingNode] = []
    private var hasStartedDrain = false
    /// Whether `run` was refused before any drain started, and has undone its changes.
    public private(set) var isRolledBack = false

    public init(_ client: Client) { self.client = client }

    /// Excludes all the named nodes from placement, so that none receives the replicas of another, and then drains them
    /// in order. If the cluster refuses before any drain has started, their weights and spare status are restored.
    public mutating func run(_ names: [String]) throws(Failure) {
        do throws(Failure) {
            try excludeFromPlacement(names)
            // Another operator may have taken the targets since the caller's check.
            try client.check(names)
            for (index, name) in names.enumerated() {
                client.log("draining \(name) (\(index + 1) of \(names.count))")
                try drain(name)
            }
        } catch {
            isRolledBack = error.isRefusal && !hasStartedDrain
            if isRolledBack { restorePlacement() }
            throw error
        }
    }

    /// Drains the node `name`, and returns once it holds no replicas.
    public mutating func drain(_ name: String) throws(Failure) {
        var attempts = 0
        let client = client
        try client.follow(drainOf: name) { () throws(Failure) in
            try advanceDrain(of: name, attempts: &attempts)
        }
    }

    private mutating func excludeFromPlacement(_ names: [String]) throws(Failure) {
        for node in try client.nodes() where names.contains(node.name) {
            if node.weight > 0 {
                try client.setWeight(of: node.name, to: 0)
                client.log("changed the weight of \(node.name) from \(node.weight) to 0")
            }
            originals.append(node)
            if node.isSpare { try client.setSpare(node.name, to: false) }
        }
    }

    private func restorePlacement() {
        func restore(_ subject: String, _ change: () throws(Failure) -> Void) {
            do throws(Failure) {
                try change()
                client.warn("restored \(subject)")
            } catch {
                client.warn("cannot restore \(subject): \(error.message)")
            }
        }
        for node in originals {
            // The pool comes first: with its weight back, a former spare could receive a replica.
            if node.isSpare {
                restore("\(node.name) to the spare pool") { () throws(Failure) in
                    try client.setSpare(node.name, to: true)
                }
            }
            if node.weight > 0 {
                restore("the weight of \(node.name) to \(node.weight)") { () throws(Failure) in
                    try client.setWeight(of: node.name, to: node.weight)
                }
            }
        }
    }

    /// Starts a drain of the node `name` if it has replicas and is not being drained. Returns what to wait for, or nil
    /// once the node is empty and no operation involves it. Counts tries in `attempts`, and throws at `attemptsMax`.
    private mutating func advanceDrain(of name: String, attempts: inout Int) throws(Failure)
        -> DrainWait?
    {
        let (operations, replicas) = try client.inspect(name)
        func progress(_ operation: OperationView) -> String {
            "\(name): \(replicas) replicas left, operation \(operation.id) at \(operation.percent) %"
        }
        let own = operations.filter { $0.from == name || $0.to == name }
        if let drain = own.first(where: {
            ["drain", "replaceNode"].contains($0.kind) && $0.from == name
        }) {
            hasStartedDrain = true
            return DrainWait(cause: .drain(drain), text: progress(drain))
        }
        guard replicas > 0 else {
            // An operation that involves the node may still give it a replica.
            return own.first.map { DrainWait(cause: .operation($0), text: progress($0)) }
        }
        guard attempts < Self.attemptsMax else {
            throw Failure(failed: "draining \(name) keeps failing; see: kvctl ops list")
        }
        switch try client.startDrain(name) {
        case .success(let drain):
            hasStartedDrain = true
            attempts += 1
            return DrainWait(cause: drain.map { .drain($0) } ?? .retry, text: "draining \(name)")
        case .failure(let refusal):
            // Another operation on one of the node's groups postpones a drain.
            if let other = operations.first {
                return DrainWait(cause: .operation(other), text: refusal.message)
            }
            attempts += 1
            guard attempts < Self.attemptsMax else { throw refusal }
            return DrainWait(cause: .retry, text: refusal.message)
        }
    }
}

/// A node that is to be decommissioned, with its original placement weight and spare status.
public struct LeavingNode {
    let name: String
    let weight: Int
    let isSpare: Bool

    public init(name: String, weight: Int, state: String) {
        (self.name, self.weight, isSpare) = (name, weight, state == "spare")
    }
}

/// Why a node is not drained yet.
public struct DrainWait {
    public enum Cause {
        /// The node's own drain is running.
        case drain(OperationView)
        /// Another operation must end first.
        case operation(OperationView)
        /// The state is to be read again after a pause.
        case retry
    }

    public let cause: Cause
    public let text: String
}

/// The error type of a `DecommissionClient`.
public protocol DecommissionFailure: Error {
    init(failed message: String)
    var message: String { get }
    /// Whether the cluster rejected the request because a precondition does not hold.
    var isRefusal: Bool { get }
}

/// How a decommission reaches the cluster and the operator: by admin calls, or by running kvctl over SSH.
public protocol DecommissionClient {
    associatedtype Failure: DecommissionFailure

    func nodes() throws(Failure) -> [LeavingNode]
    func setWeight(of name: String, to weight: Int) throws(Failure)
    func setSpare(_ name: String, to isSpare: Bool) throws(Failure)
    /// Throws if the remaining nodes cannot hold the replicas of the nodes `names`.
    func check(_ names: [String]) throws(Failure)
    /// The node's replica count, and the running operations that may block its drain. The operations must be read
    /// first: if one ends in between, the count shows its result.
    func inspect(_ name: String) throws(Failure) -> (operations: [OperationView], replicas: Int)
    /// Starts draining the node `name`. On success, returns the drain operation, or nil if the client cannot identify
    /// it. A refusal that may be temporary is returned as `.failure` rather than thrown.
    func startDrain(_ name: String) throws(Failure) -> Result<OperationView?, Failure>
    /// Calls `step`, with waits in between, until it returns nil or a drain is known to have succeeded.
    func follow(drainOf name: String, _ step: () throws(Failure) -> DrainWait?) throws(Failure)
    /// Reports progress.
    func log(_ message: String)
    /// Reports what was undone after a refusal.
    func warn(_ message: String)
}
