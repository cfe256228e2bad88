import KVBase
import WireProtocol

/// The SCRIPT KILL commands that wait for the responses of nodes.
struct ScriptKills {
    enum Verdict {
        case killed, notBusy
        /// No node has killed a script, but some have not responded.
        case unknown
    }

    /// For each SCRIPT KILL, by request number: the nodes that have not responded yet, and where the reply goes. No
    /// behavior depends on the order of iteration.
    private var pending: [UInt64: (silent: Set<NodeID>, destination: Destination)] = [:]
    private var lastNumber: UInt64 = 0

    /// Registers a SCRIPT KILL that waits for the responses of `nodes`, and returns the request number to send to them.
    mutating func begin(asking nodes: Set<NodeID>, for destination: Destination) -> UInt64 {
        lastNumber += 1
        pending[lastNumber] = (nodes, destination)
        return lastNumber
    }

    /// Records a node's response to a SCRIPT KILL. Returns the command's destination and verdict once a node has killed
    /// a script or all nodes have responded. Returns nil until then, or if the command has already ended.
    mutating func receive(_ outcome: ScriptKill.Outcome, from node: NodeID) -> (
        destination: Destination, verdict: Verdict
    )? {
        pending[outcome.number]?.silent.remove(node)
        guard let kill = pending[outcome.number], outcome.didKill || kill.silent.isEmpty else {
            return nil
        }
        pending[outcome.number] = nil
        return (kill.destination, outcome.didKill ? .killed : .notBusy)
    }

    /// Stops waiting for responses to the SCRIPT KILL with the request number `number`, and returns the destination of
    /// its reply. Returns nil if the command has already ended.
    mutating func cancel(_ number: UInt64) -> Destination? {
        pending.removeValue(forKey: number)?.destination
    }

    /// Forgets the SCRIPT KILL commands of a client that has disconnected, since its client ID may be reused.
    mutating func removeAll(of client: UInt32) {
        if !pending.isEmpty { pending = pending.filter { $0.value.destination.client != client } }
    }
}
