import KVBase
import LeaderCommands
import SecurityCore

/// Stores the commands of in-flight programs that are too large for one frame. A leader that admits such a program
/// fetches its commands from here, piece by piece.
struct OutgoingPrograms {
    private let bytesMax: Int
    /// The commands and user of each program, by the destination of its response. No behavior depends on the order of
    /// iteration.
    private var programs: [Destination: (pieces: Pieces, user: UserKey)] = [:]
    private var shares = FairShares<UserKey>()

    init(bytesMax: Int = 512 << 20) { self.bytesMax = bytesMax }

    subscript(destination: Destination) -> Pieces? { programs[destination]?.pieces }

    mutating func add(_ pieces: Pieces, of user: UserKey, for destination: Destination)
        throws(DatabaseError)
    {
        remove(destination)
        guard shares.admits(pieces.size.byteCount, for: user, limit: bytesMax) else {
            throw .routerOverloaded
        }
        shares.add(pieces.size.byteCount, to: user)
        programs[destination] = (pieces, user)
    }

    mutating func remove(_ destination: Destination) {
        guard !programs.isEmpty, let program = programs.removeValue(forKey: destination) else {
            return
        }
        shares.add(-program.pieces.size.byteCount, to: program.user)
    }

    mutating func removeAll(of client: UInt32) {
        guard !programs.isEmpty else { return }
        for destination in programs.keys where destination.client == client { remove(destination) }
    }
}
