import KVBase
import LeaderCommands
import SecurityCore

/// The commands of the programs in flight that exceed a frame. Each leader that admits such a program fetches them.
struct OutgoingPrograms {
    private let bytesMax: Int
    /// The order of iteration has no effect.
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
