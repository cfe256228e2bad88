import KVBase
import LeaderCommands
import WireProtocol

/// Fetches the commands of an admitted program from its router, and accounts for their memory until the program ends.
struct IncomingProgram {
    let transfer: UInt64
    /// Whether the router has withdrawn the program, or sent a piece that does not fit.
    private(set) var hasFailed = false
    private var fetch: PieceFetch
    private let claim: NodeMemory.Claim

    /// `claim` must be empty. The fetch begins once `reserve` has succeeded.
    init(_ size: TransferSize, transfer: UInt64, claim: NodeMemory.Claim) {
        (self.transfer, fetch, self.claim) = (transfer, PieceFetch(size), claim)
    }

    var hasMemory: Bool { claim.byteCount > 0 }

    /// Reserves the memory for all commands, and returns whether they fit.
    func reserve() -> Bool { claim.resize(to: fetch.size.byteCount) }

    var isComplete: Bool { fetch.isComplete }

    mutating func takeRequest() -> PieceRequest? {
        guard hasMemory, !hasFailed else { return nil }
        return fetch.takeRequest().map { PieceRequest(transfer: transfer, indexes: $0) }
    }

    mutating func receive(_ piece: Piece, into program: inout Program) {
        guard !hasFailed, !isComplete else { return }
        hasFailed = !fetch.accept(piece.index, byteCount: piece.content.count)
        if !hasFailed { program.pieces.append(Bytes(piece.content)) }
    }
}
