import KVBase
import LeaderCommands
import WireProtocol

/// Fetches the commands of an admitted program from its router, and accounts for their memory until the program ends.
struct IncomingProgram {
    let transfer: UInt64
    /// Whether the router has withdrawn the program, or sent a piece that does not fit.
    private(set) var hasFailed = false
    private var fetch: PieceFetch
    private let claim: PieceBudget.Claim

    init(_ size: TransferSize, transfer: UInt64, claim: PieceBudget.Claim) {
        (self.transfer, fetch, self.claim) = (transfer, PieceFetch(size), claim)
    }

    var isComplete: Bool { fetch.isComplete }

    mutating func takeRequest() -> PieceRequest? {
        hasFailed ? nil : fetch.takeRequest().map { PieceRequest(transfer: transfer, indexes: $0) }
    }

    mutating func receive(_ piece: Piece, into program: inout Program) {
        guard !hasFailed, !isComplete else { return }
        hasFailed = !fetch.accept(piece.index, byteCount: piece.content.count)
        if !hasFailed { program.pieces.append(Bytes(piece.content)) }
    }
}
