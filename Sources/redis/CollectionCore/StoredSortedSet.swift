// A Redis sorted set: a member tree whose values are scores, and a tree whose keys are score 8 | member.

import KVBase
import ValueCore

public struct ScoredMember: Hashable, Comparable, Sendable {
    public var member: ByteSlice
    public var score: Score

    public init(_ member: ByteSlice, _ score: Score) {
        self.member = member
        self.score = score
    }

    public static func < (left: ScoredMember, right: ScoredMember) -> Bool {
        left.score == right.score
            ? left.member.sorts(before: right.member) : left.score < right.score
    }
}

/// A Redis sorted set. Changes take effect with `save`. Ranks count from the lowest score, and must
/// lie within the set.
public struct StoredSortedSet {
    private let record: CollectionRecord

    init(_ record: CollectionRecord) { self.record = record }

    /// Opens the sorted set at `key`, or an empty one if the key is missing.
    public init(_ key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try .open(.sortedSet, key: key, in: store)
        guard record.secondaryCount == count else {
            throw .corruptCollection("its two trees disagree")
        }
    }

    public init(replacing key: Bytes, in store: any RecordStore) throws(DatabaseError) {
        record = try .replacing(.sortedSet, key: key, in: store)
    }

    public var count: Int { record.primary.count }

    // MARK: Reading

    public func score(of member: ByteSlice) throws(DatabaseError) -> Score? {
        try record.primary.value(of: MemberKey.of(member)).map(Self.score)
    }

    public func rank(of member: ByteSlice) throws(DatabaseError) -> Int? {
        guard let score = try score(of: member) else { return nil }
        return try record.secondary.position(ofExisting: ByteSlice(ordered: score.ordered, member))
    }

    public func count(below score: Score, orEqual: Bool) throws(DatabaseError) -> Int {
        try record.secondary.seek(ByteSlice(ordered: score.ordered + (orEqual ? 1 : 0))).position
    }

    /// Counts the members that sort below `member` in byte order, including an equal one with `orEqual`. The result is
    /// meaningful only if all scores are equal.
    public func count(belowMember member: ByteSlice, orEqual: Bool) throws(DatabaseError) -> Int {
        var (low, high) = (0, count)
        while low < high {
            let middle = (low + high) / 2
            guard let found = try elements(middle..<middle + 1).next()?.member else { break }
            let isBelow = orEqual ? !member.sorts(before: found) : found.sorts(before: member)
            if isBelow { low = middle + 1 } else { high = middle }
        }
        return low
    }

    public func elements(_ ranks: Range<Int>? = nil, reversed: Bool = false) -> Elements<
        ScoredMember
    > {
        Elements(record.secondary.entries(ranks, reversed: reversed)) {
            (entry) throws(DatabaseError) in
            ScoredMember(entry.key.dropFirst(8), try Self.score(entry.key))
        }
    }

    public func scan(from cursor: UInt64, count: Int) throws(DatabaseError) -> ScanPage<
        ScoredMember
    > {
        try tree.scan(from: cursor, count: count)
    }

    public func draws(repeats: Bool) -> Elements<ScoredMember> { tree.draws(repeats: repeats) }

    // MARK: Changing

    /// Adds a member or changes its score. `change` maps the current score (nil if absent) to the new one, or to nil
    /// for no change. Returns the previous score and the result of `change`.
    @discardableResult
    public func update(
        _ member: ByteSlice, _ change: (Score?) throws(DatabaseError) -> Score?
    ) throws(DatabaseError) -> (old: Score?, new: Score?) {
        let key = MemberKey.of(member)
        let cursor = try record.primary.seek(key)
        let old = cursor.isMatch ? try Self.score(cursor.entry().value) : nil
        guard let new = try change(old) else { return (old, nil) }
        guard new != old else { return (old, new) }
        let rankKey = ByteSlice(ordered: new.ordered, member)
        if let old {
            try record.primary.setValue(rankKey.prefix(8), at: cursor)
            try record.secondary.remove(existing: ByteSlice(ordered: old.ordered, member))
        } else {
            try CollectionLimits.check(member: member.count)
            try record.primary.insert(key: key, value: rankKey.prefix(8), at: cursor)
        }
        try record.secondary.insert(key: rankKey)
        return (old, new)
    }

    /// Removes `member` from the sorted set. Returns false if it was missing.
    public func remove(_ member: ByteSlice) throws(DatabaseError) -> Bool {
        let cursor = try record.primary.seek(MemberKey.of(member))
        guard cursor.isMatch else { return false }
        let score = try Self.score(cursor.entry().value)
        try record.primary.remove(at: cursor.position)
        try record.secondary.remove(existing: ByteSlice(ordered: score.ordered, member))
        return true
    }

    /// Removes the members with these ranks. Afterwards only `save` may be called.
    public func remove(ranks: Range<Int>) throws(DatabaseError) {
        guard !record.discardsWhole(removing: ranks.count) else { return }
        var entries = record.secondary.entries(ranks)
        while let entry = try entries.next() {
            try record.primary.remove(existing: MemberKey.of(entry.key.dropFirst(8)))
        }
        try record.secondary.remove(ranks)
    }

    public func save() throws(DatabaseError) { try record.save() }

    private var tree: MemberTree<ScoredMember> {
        MemberTree(record) { (member, value) throws(DatabaseError) in
            ScoredMember(member, try Self.score(value))
        }
    }

    static func score(_ bytes: ByteSlice) throws(DatabaseError) -> Score {
        var bytes = bytes
        return try Score(ordered: bytes.takeOrdered())
    }
}
