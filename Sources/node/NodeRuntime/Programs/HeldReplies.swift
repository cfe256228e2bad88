import KVBase

/// Keeps program replies that exceed a frame, in pieces, until routers fetch them. It has the replies of programs that
/// this node evaluated, and *copies* of replies that its replicas applied from the log, for a router whose leader is
/// gone.
struct HeldReplies {
    private struct Entry {
        var pieces: [Bytes]
        var usedAt: Instant
        /// For replies that this node evaluated: their memory reservation, and whether their program is still
        /// committing. Nil for a copy from the log.
        var own: (claim: PieceBudget.Claim, isCommitting: () -> Bool)?
    }

    /// How long replies are kept after their last use: four times as long as a router waits by default.
    static let lifetime = Nanoseconds.seconds(20)

    private let copyBytesMax: Int
    private var entries: [UInt64: Entry] = [:]
    private var copyBytes = 0

    init(copyBytesMax: Int = 256 << 20) { self.copyBytesMax = copyBytesMax }

    /// Stores the reply pieces of a program that this node evaluated, under the transfer ID `id`. They keep their
    /// memory reservation `claim`, and do not expire while `isCommitting` returns true.
    mutating func hold(
        _ pieces: [Bytes], as id: UInt64, claim: PieceBudget.Claim, at now: Instant,
        isCommitting: @escaping () -> Bool
    ) {
        remove(id)
        entries[id] = Entry(pieces: pieces, usedAt: now, own: (claim, isCommitting))
    }

    /// Appends a reply piece that was applied from the log to the copy of the replies `id`, if it is the next in order.
    /// Evicts the least recently used copies to stay within `copyBytesMax`.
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

    /// Returns piece `index` of the replies `id`, or no bytes if it is not held. Restarts the replies' `lifetime`.
    mutating func piece(_ index: UInt32, of id: UInt64, at now: Instant) -> Bytes {
        entries[id]?.usedAt = now
        guard let pieces = entries[id]?.pieces, index < pieces.count else { return [] }
        return pieces[Int(index)]
    }

    mutating func remove(_ id: UInt64) {
        guard let entry = entries.removeValue(forKey: id), entry.own == nil else { return }
        copyBytes -= entry.pieces.reduce(0) { $0 + $1.count }
    }

    /// Removes the replies that have been unused for `lifetime`, unless their program is still committing. Call it
    /// every second.
    mutating func expire(at now: Instant) {
        for id in Array(entries.keys) {
            if entries[id]!.own?.isCommitting() == true { entries[id]!.usedAt = now }
            if now - entries[id]!.usedAt > Self.lifetime { remove(id) }
        }
    }
}
