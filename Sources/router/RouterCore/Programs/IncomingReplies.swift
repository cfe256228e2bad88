import KVBase
import LeaderCommands
import SecurityCore
import ShardCore
import WireProtocol

/// Fetches from the nodes, piece by piece, the replies of programs that are too large for one frame. A program stays in
/// flight until its replies are complete, so if its node fails meanwhile, the router asks the next leader for the
/// outcome as usual.
struct IncomingReplies {
    /// A node's response to a program, which announces replies that must be fetched in pieces. The router keeps the
    /// response until that fetch ends.
    struct Announcement {
        let node: NodeID
        /// The index of the program's operation in `RequestRouter`. `serial` is that operation's serial number.
        let token: UInt32
        let serial: UInt64
        let client: UInt32
        let user: UserKey
        /// The group and term in which a later leader reported the program's outcome; nil if the node that received the
        /// program has responded itself.
        let reportedBy: (group: GroupID, term: Term)?
        let flags: ResponseFlags
        let sequencer: Sequencer
        let transfer: ReplyTransfer
        /// The encoded `ProgramResult`, without its replies.
        let result: Bytes
        /// Whether the program has changed nothing, so that its client may send it again.
        let isRead: Bool
        let receivedAt: Instant

        var byteCount: Int { transfer.size.byteCount }
    }

    /// A fetch that has ended. `replies` is nil if it has failed.
    typealias Ending = (announcement: Announcement, replies: [Bytes]?)

    private struct Fetch {
        let announcement: Announcement
        var progress: PieceFetch
        var assembler = ReplyAssembler()
        /// Whether the fetch has started. It waits until its replies fit into `RouterMemory`.
        var hasStarted = false
    }

    private var fetches: [Fetch] = []

    var isEmpty: Bool { fetches.isEmpty }
    var announcements: [Announcement] { fetches.map(\.announcement) }
    var started: [Announcement] { fetches.filter(\.hasStarted).map(\.announcement) }
    var waiting: [Announcement] { fetches.filter { !$0.hasStarted }.map(\.announcement) }

    /// Queues a fetch of the announced replies. Returns false, and changes nothing, if the same transfer from the same
    /// node is already queued or running.
    mutating func add(_ announcement: Announcement) -> Bool {
        guard position(of: announcement.transfer.id, at: announcement.node) == nil else {
            return false
        }
        fetches.append(
            Fetch(announcement: announcement, progress: PieceFetch(announcement.transfer.size)))
        return true
    }

    /// Starts a fetch that is `waiting`.
    mutating func start(_ announcement: Announcement) {
        fetches[position(of: announcement.transfer.id, at: announcement.node)!].hasStarted = true
    }

    /// Removes a fetch that is `waiting`.
    mutating func cancel(_ announcement: Announcement) {
        fetches.remove(at: position(of: announcement.transfer.id, at: announcement.node)!)
    }

    /// Returns the requests for further pieces that must be sent to the nodes.
    mutating func takeRequests() -> [(node: NodeID, request: PieceRequest)] {
        var requests: [(node: NodeID, request: PieceRequest)] = []
        for index in fetches.indices where fetches[index].hasStarted {
            let transfer = fetches[index].announcement.transfer
            guard let indexes = fetches[index].progress.takeRequest() else { continue }
            requests.append(
                (
                    fetches[index].announcement.node,
                    PieceRequest(transfer: transfer.id, indexes: indexes)
                ))
        }
        return requests
    }

    /// Returns the ID of the client whose replies `piece` belongs to; nil if it belongs to no fetch.
    func client(of piece: Piece, from node: NodeID) -> UInt32? {
        position(of: piece.transfer, at: node).map { fetches[$0].announcement.client }
    }

    /// Adds a received piece to its fetch. Returns the fetch's result if this ends the fetch: the piece is the last one
    /// or is invalid, or `isWanted` returns false. Returns nil if more pieces are needed or the fetch is unknown.
    mutating func receive(_ piece: Piece, from node: NodeID, isWanted: (Announcement) -> Bool)
        -> Ending?
    {
        guard let index = position(of: piece.transfer, at: node) else { return nil }
        let isValid =
            isWanted(fetches[index].announcement)
            && fetches[index].progress.accept(piece.index, byteCount: piece.content.count)
            && fetches[index].assembler.append(piece.content)
        guard !isValid || fetches[index].progress.isComplete else { return nil }
        let fetch = fetches.remove(at: index)
        let isWhole = isValid && fetch.assembler.isAtBoundary
        return (fetch.announcement, isWhole ? fetch.assembler.replies : nil)
    }

    mutating func nodeDidClose(_ node: NodeID) {
        fetches.removeAll { $0.announcement.node == node }
    }

    private func position(of transfer: UInt64, at node: NodeID) -> Int? {
        fetches.firstIndex {
            $0.announcement.transfer.id == transfer && $0.announcement.node == node
        }
    }
}
