// Plans folds: compactions that merge many small change sets into one.

import KVBase

extension Archive {
    /// Returns the change sets that the next compaction merges into one, oldest first, or none if nothing is due.
    ///
    /// Sets of one level make one of the next, so a change is rewritten once per level, and levels are few: a level-2
    /// set covers an hour of a node's uploads. All versions are kept. Sets newer than `horizon` are left alone, since
    /// restores are likely to want them.
    public func foldable(before horizon: Sequencer) -> [ChangeSet] {
        folds(before: horizon).first ?? []
    }

    /// Returns the input sets of all compactions (folds) that are due, in order. Planning sorts the
    /// whole backlog, which is too slow to repeat for each one.
    public func folds(before horizon: Sequencer) -> [[ChangeSet]] {
        let superseded = superseded
        let now = min(horizon, newest)
        let candidates = sets.filter {
            $0.last <= horizon && !unusable.contains($0.name) && !superseded.contains($0.name)
                && $0.parts.reduce(0) { $0 + $1.bytes } < Self.foldedBytesMax
                && !$0.isTooOldToFold(at: now)
        }
        return Set(candidates.map(\.level)).sorted().flatMap { level in
            let alike = candidates.filter { $0.level == level }.map { (last: $0.last, set: $0) }
                .sorted { $0.last < $1.last }.map(\.set)
            return stride(
                from: 0, through: alike.count - Self.foldedSetsMin, by: Self.foldedSetsMax
            )
            .map { Array(alike[$0...].prefix(Self.foldedSetsMax)) }
        }
    }

    /// The most sets in one compaction, which keeps one block of each in memory.
    static let foldedSetsMax = 64
    static let foldedSetsMin = 32
    /// The size in bytes from which a change set is not compacted further, since larger sets would gain nothing.
    private static let foldedBytesMax: UInt64 = 1 << 30

    /// The names of the sets whose entire contents a compaction has copied into another set.
    public var superseded: Set<String> {
        var names: Set<String> = []
        for set in sets where !set.replaced.isEmpty && !unusable.contains(set.name) {
            // A part that was already missing is named by both sets.
            let missing = set.parts.map(\.name).filter { unusable.contains($0) }
            let known = missing.isEmpty ? [] : sets.filter { set.replaced.contains($0.name) }
            let isWhole = missing.allSatisfy { name in
                known.contains { $0.parts.contains { $0.name == name } }
            }
            if isWhole { names.formUnion(set.replaced) }
        }
        return names
    }
}

extension ChangeSet {
    /// Creates the change set that results from compacting `sets`. `parts` describes their rewritten changes.
    public init(name: String, folding sets: [ChangeSet], parts: [ChangePart]) {
        self.init(
            name: name, level: (sets.map(\.level).max() ?? 0) + 1,
            runs: GroupRun.joined(sets.flatMap(\.runs)), parts: parts,
            replaced: sets.map(\.name))
    }
}
