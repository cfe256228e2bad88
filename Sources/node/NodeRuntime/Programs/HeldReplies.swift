import KVBase

/// Keeps program replies that exceed a frame, in pieces, until routers fetch them. It has the replies of programs that
/// this node evaluated, and *copies* of replies that its replicas applied from the log, for a router whose leader is
/// gone.
struct HeldReplies {
    private struct Entry {
        var pieces: [Bytes]
        var usedAt: Instant
        let claim: NodeMemory.Claim
        /// For replies that this node evaluated, whether their program is still committing. Nil for a copy from the log.
        var isCommitting: (() -> Bool)?
    }

    /// How long replies are kept after their last use: four times as long as a router waits by default.
    static let lifetime = Nanoseconds.seconds(20)

    private let memory: NodeMemory
    private var entries: [UInt64: Entry] = [:]

    init(_ memory: NodeMemory) { self.memory = memory }

    /// Stores the reply pieces of a program that this node evaluated for `user`, under the transfer ID `id`. They do not
    /// expire while `isCommitting` returns true. They always fit, since the program has reserved their memory.
    mutating func hold(
        _ pieces: [Bytes], as id: UInt64, for user: UInt64, at now: Instant,
        isCommitting: @escaping () -> Bool
    ) {
        let claim = NodeMemory.Claim(on: memory, for: user)
        claim.set(to: pieces.reduce(0) { $0 + $1.count })
        entries[id] = Entry(pieces: pieces, usedAt: now, claim: claim, isCommitting: isCommitting)
    }

    /// Appends a reply piece that was applied from the log to the copy of the replies `id`, if it is the next in order.
    /// Evicts the least recently used copies until it fits.
    mutating func didApply(_ piece: Bytes, index: UInt32, of id: UInt64, at now: Instant) {
        if index == 0, entries[id] == nil {
            entries[id] = Entry(pieces: [], usedAt: now, claim: NodeMemory.Claim(on: memory))
        }
        entries[id]?.usedAt = now
        // After a restart or a snapshot, the earlier pieces may be missing.
        guard entries[id]?.isCommitting == nil, entries[id]?.pieces.count == Int(index) else {
            return
        }
        while let claim = entries[id]?.claim, !claim.resize(to: claim.byteCount + piece.count) {
            evictCopy()
        }
        entries[id]?.pieces.append(piece)
    }

    /// Removes the least recently used copy. Returns false if there is none.
    @discardableResult mutating func evictCopy() -> Bool {
        let copies = entries.filter { $0.value.isCommitting == nil }.map { ($1.usedAt, $0) }
        guard let oldest = copies.min(by: <) else { return false }
        remove(oldest.1)
        return true
    }

    /// Returns piece `index` of the replies `id`, or no bytes if it is not held. Restarts the replies' `lifetime`.
    mutating func piece(_ index: UInt32, of id: UInt64, at now: Instant) -> Bytes {
        entries[id]?.usedAt = now
        guard let pieces = entries[id]?.pieces, index < pieces.count else { return [] }
        return pieces[Int(index)]
    }

    mutating func remove(_ id: UInt64) { entries[id] = nil }

    /// Removes the replies that have been unused for `lifetime`, unless their program is still committing. Call it
    /// every second.
    mutating func expire(at now: Instant) {
        for id in Array(entries.keys) {
            if entries[id]!.isCommitting?() == true { entries[id]!.usedAt = now }
            if now - entries[id]!.usedAt > Self.lifetime { remove(id) }
        }
    }
}
