import KVBase
import LeaderCommands

/// Stores the commands of in-flight programs that are too large for one frame. A leader that admits such a program
/// fetches its commands from here, piece by piece. They count as memory of their session.
struct OutgoingPrograms {
    /// The commands of each program, by the destination of its response. No behavior depends on the order of iteration.
    private var programs: [Destination: Pieces] = [:]

    subscript(destination: Destination) -> Pieces? { programs[destination] }

    mutating func add(_ pieces: Pieces, for destination: Destination) {
        programs[destination] = pieces
    }

    mutating func remove(_ destination: Destination) {
        if !programs.isEmpty { programs[destination] = nil }
    }

    mutating func removeAll(of client: UInt32) {
        guard !programs.isEmpty else { return }
        for destination in programs.keys where destination.client == client { remove(destination) }
    }
}
