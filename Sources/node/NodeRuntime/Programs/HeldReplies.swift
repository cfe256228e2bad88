import KVBase

/// The replies in pieces that routers may fetch from this node: those of its own evaluations, and *copies* of those that
/// its replicas have applied, for a router whose leader is gone.
struct HeldReplies {
    private struct Entry {
        var pieces: [Bytes]
        var usedAt: Instant
        /// Nil for a copy.
        var own: (claim: PieceBudget.Claim, isCommitting: () -> Bool)?
    }

    /// Four times as long as a router waits by default.
    static let lifetime = Nanoseconds.seconds(20)

    private let copyBytesMax: Int
    private var entries: [UInt64: Entry] = [:]
    private var copyBytes = 0

    init(copyBytesMax: Int = 256 << 20) { self.copyBytesMax = copyBytesMax }

    /// Keeps the replies of an evaluation on this node. They do not expire while `isCommitting`.
    mutating func hold(
        _ pieces: [Bytes], as id: UInt64, claim: PieceBudget.Claim, at now: Instant,
        isCommitting: @escaping () -> Bool
    ) {
        remove(id)
        entries[id] = Entry(pieces: pieces, usedAt: now, own: (claim, isCommitting))
    }

    /// Adds an applied piece to its copy. The copies that were used longest ago make room.
    mutating func didApply(_ piece: Bytes, index: UInt32, of id: UInt64, at now: Instant) {
        if index == 0, entries[id] == nil { entries[id] = Entry(pieces: [], usedAt: now) }
        entries[id]?.usedAt = now
        // After a restart or a snapshot, the earlier pieces may be missing.
        guard entries[id]?.own == nil, entries[id]?.pieces.count == Int(index) else { return }
        entries[id]!.pieces.append(piece)
        copyBytes += piece.count
        while copyBytes > copyBytesMax {
            remove(entries.filter { $0.value.own == nil }.map { ($1.usedAt, $0) }.min(by: <)!.1)
        }
    }

    /// Returns the piece, or no bytes if it is not held.
    mutating func piece(_ index: UInt32, of id: UInt64, at now: Instant) -> Bytes {
        entries[id]?.usedAt = now
        guard let pieces = entries[id]?.pieces, index < pieces.count else { return [] }
        return pieces[Int(index)]
    }

    mutating func remove(_ id: UInt64) {
        guard let entry = entries.removeValue(forKey: id), entry.own == nil else { return }
        copyBytes -= entry.pieces.reduce(0) { $0 + $1.count }
    }

    /// Call every second.
    mutating func expire(at now: Instant) {
        for id in Array(entries.keys) {
            if entries[id]!.own?.isCommitting() == true { entries[id]!.usedAt = now }
            if now - entries[id]!.usedAt > Self.lifetime { remove(id) }
        }
    }
}
