import AdminAPI
import DeployCore

/// Decides how to empty a node that is to become a spare. Each step follows from the cluster's state, so a second run
/// continues where the first one stopped.
struct NodeDrain {
    /// The maximum number of attempts to start the drain. One refusal is not final: a blocking operation may start and
    /// end between polls.
    static let attemptsMax = 15

    private let name: String
    private var attempts = 0

    init(_ name: String) { self.name = name }

    /// Calls `start`, which returns the cluster's refusal if there is one, if the node has `replicas` and none of the
    /// running `operations` drains it. Returns what to wait for, or nil once the node is empty and no operation
    /// involves it.
    mutating func advance(
        _ operations: [OperationView], replicas: Int, start: () throws(DeployError) -> DeployError?
    ) throws(DeployError) -> String? {
        let own = operations.filter { $0.from == name || $0.to == name }
        let drain = own.first { ["drain", "replaceNode"].contains($0.kind) && $0.from == name }
        guard drain == nil, replicas > 0 else {
            // An operation that involves an empty node may still give it a replica.
            return (drain ?? own.first).map {
                "\(name): \(replicas) replicas left, operation \($0.id) at \($0.percent) %"
            }
        }
        guard attempts < Self.attemptsMax else {
            throw DeployError(.failed, "draining \(name) keeps failing; see: kvctl ops list")
        }
        let refusal = try start()
        // Another operation on one of the node's groups only postpones a drain.
        if refusal == nil || operations.isEmpty { attempts += 1 }
        if let refusal, attempts == Self.attemptsMax { throw refusal }
        return refusal?.message ?? "draining \(name)"
    }
}
