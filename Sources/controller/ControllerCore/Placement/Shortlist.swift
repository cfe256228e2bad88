/// Collects the best-ranked candidates whose disks are about as empty as the emptiest. Disks report
/// at different times, so even those of one file system differ slightly, and rounding their
/// fullness would let that noise decide.
struct Shortlist<Rank: Comparable, Candidate> {
    /// The fullness, in thousandths, by which a disk may exceed the emptiest disk and still count as equally empty
    /// (exclusive).
    private static var tolerance: UInt64 { 125 }
    /// Disks whose fullness differs by at most this many thousandths count as equal, even at the edge of `tolerance`.
    private static var noise: UInt64 { 2 }

    private var rank: Rank?
    private var entries: [(candidate: Candidate, fullness: UInt64)] = []

    /// Adds a candidate, keeping only those with the lowest rank. `fullness` is its disk's used share, in thousandths.
    mutating func add(_ candidate: Candidate, rank: Rank, fullness: UInt64) {
        if let best = self.rank, best < rank { return }
        if self.rank != rank { entries.removeAll(keepingCapacity: true) }
        self.rank = rank
        entries.append((candidate, fullness))
    }

    /// The candidates that are about as empty as the emptiest, in the order in which they were added.
    var emptiest: [Candidate] {
        guard let least = entries.lazy.map(\.fullness).min() else { return [] }
        var limit = least
        for fullness in entries.map(\.fullness).sorted() {
            guard fullness < least + Self.tolerance || fullness <= limit + Self.noise else { break }
            limit = fullness
        }
        return entries.compactMap { $0.fullness <= limit ? $0.candidate : nil }
    }
}
