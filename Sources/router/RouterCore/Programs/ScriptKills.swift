import KVBase
import WireProtocol

/// The SCRIPT KILL commands that wait for the responses of nodes.
struct ScriptKills {
    enum Verdict {
        case killed, notBusy
        /// No node has killed a script, but some have not responded.
        case unknown
    }

    /// The order of iteration has no effect.
    private var pending: [UInt64: (silent: Set<NodeID>, destination: Destination)] = [:]
    private var lastNumber: UInt64 = 0

    /// Returns the number under which to ask the nodes.
    mutating func begin(asking nodes: Set<NodeID>, for destination: Destination) -> UInt64 {
        lastNumber += 1
        pending[lastNumber] = (nodes, destination)
        return lastNumber
    }

    /// Returns the command's destination and reply, once that is certain.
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

    /// Gives up waiting. Returns nil if the command has ended.
    mutating func cancel(_ number: UInt64) -> Destination? {
        pending.removeValue(forKey: number)?.destination
    }

    /// Forgets the commands of a client that has left, whose number may be used again.
    mutating func removeAll(of client: UInt32) {
        if !pending.isEmpty { pending = pending.filter { $0.value.destination.client != client } }
    }
}
