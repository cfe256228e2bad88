import KVBase
import LeaderCommands
import SecurityCore
import ShardCore
import WireProtocol

/// Fetches the replies that nodes hold in pieces. A program stays in flight until its replies are complete, so the next
/// leader is asked about it as usual if its node fails meanwhile.
struct IncomingReplies {
    /// A response that has been set aside.
    struct Announcement {
        let node: NodeID
        /// The program's index and serial in `RequestRouter`.
        let token: UInt32
        let serial: UInt64
        let client: UInt32
        let user: UserKey
        /// Set if a successor has reported the outcome, instead of the node that got the program.
        let reportedBy: (group: GroupID, term: Term)?
        let flags: ResponseFlags
        let sequencer: Sequencer
        let transfer: ReplyTransfer
        /// The encoded `ProgramResult`, without its replies.
        let result: Bytes
    }

    /// A fetch that has ended. `replies` is nil if it has failed.
    typealias Ending = (announcement: Announcement, replies: [Bytes]?)

    private struct Fetch {
        let announcement: Announcement
        var progress: PieceFetch
        var assembler = ReplyAssembler()
        /// False while it waits for its user's share of the memory.
        var hasStarted = false
    }

    private let bytesMax: Int
    private var fetches: [Fetch] = []
    private var shares = FairShares<UserKey>()

    init(bytesMax: Int = 512 << 20) { self.bytesMax = bytesMax }

    var isEmpty: Bool { fetches.isEmpty }
    var announcements: [Announcement] { fetches.map(\.announcement) }

    /// Returns false if those replies are already being fetched from that node.
    mutating func add(_ announcement: Announcement) -> Bool {
        guard position(of: announcement.transfer.id, at: announcement.node) == nil else {
            return false
        }
        fetches.append(
            Fetch(announcement: announcement, progress: PieceFetch(announcement.transfer.size)))
        return true
    }

    /// Starts the fetches for which there is room, and returns the requests to send.
    mutating func takeRequests() -> [(node: NodeID, request: PieceRequest)] {
        var requests: [(node: NodeID, request: PieceRequest)] = []
        for index in fetches.indices {
            let (user, transfer) = (
                fetches[index].announcement.user, fetches[index].announcement.transfer
            )
            if !fetches[index].hasStarted {
                guard shares.admits(transfer.size.byteCount, for: user, limit: bytesMax) else {
                    continue
                }
                shares.add(transfer.size.byteCount, to: user)
                fetches[index].hasStarted = true
            }
            guard let indexes = fetches[index].progress.takeRequest() else { continue }
            requests.append(
                (
                    fetches[index].announcement.node,
                    PieceRequest(transfer: transfer.id, indexes: indexes)
                ))
        }
        return requests
    }

    /// The clients whose replies advance with a piece: its own, and those that wait for memory.
    func clients(advancedBy piece: Piece, from node: NodeID) -> [UInt32] {
        guard let index = position(of: piece.transfer, at: node) else { return [] }
        return fetches.indices.filter { $0 == index || !fetches[$0].hasStarted }
            .map { fetches[$0].announcement.client }
    }

    /// Adds a piece. Its fetch ends with the last one, with an invalid one, or once it `isWanted` no more.
    mutating func receive(_ piece: Piece, from node: NodeID, isWanted: (Announcement) -> Bool)
        -> Ending?
    {
        guard let index = position(of: piece.transfer, at: node) else { return nil }
        let isValid =
            isWanted(fetches[index].announcement)
            && fetches[index].progress.accept(piece.index, byteCount: piece.content.count)
            && fetches[index].assembler.append(piece.content)
        guard !isValid || fetches[index].progress.isComplete else { return nil }
        let fetch = remove(at: index)
        let isWhole = isValid && fetch.assembler.isAtBoundary
        return (fetch.announcement, isWhole ? fetch.assembler.replies : nil)
    }

    mutating func nodeDidClose(_ node: NodeID) {
        while let index = fetches.firstIndex(where: { $0.announcement.node == node }) {
            _ = remove(at: index)
        }
    }

    private func position(of transfer: UInt64, at node: NodeID) -> Int? {
        fetches.firstIndex {
            $0.announcement.transfer.id == transfer && $0.announcement.node == node
        }
    }

    private mutating func remove(at index: Int) -> Fetch {
        let fetch = fetches.remove(at: index)
        if fetch.hasStarted {
            shares.add(-fetch.announcement.transfer.size.byteCount, to: fetch.announcement.user)
        }
        return fetch
    }
}
