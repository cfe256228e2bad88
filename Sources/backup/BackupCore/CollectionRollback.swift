// Keeps collections whole in a restore that skips gaps.
//
// The newest readable versions of a collection's records may come from both sides of a gap, and then form no tree.
// A collection that existed at the last recovery point before the gap therefore returns as it was then.

import KVBase
import ShardCore
import ValueCore

/// Two versions of one record: `earlier` at the last recovery point before a gap, and `later` with
/// every readable change applied.
public struct RecordVersions: Sendable {
    public var earlier: RecordChange?
    public var later: RecordChange?

    public init(earlier: RecordChange?, later: RecordChange?) {
        self.earlier = earlier
        self.later = later
    }
}

/// A collection that a restore could not bring up to date.
public struct IncompleteCollection: Hashable, Sendable {
    public enum State: String, Sendable {
        /// The key has its value from before the gap.
        case outdated
        /// The key is left out, because the backup has no complete version of it.
        case missing
    }

    /// The Redis key, without the routing prefix.
    public let key: Bytes
    public let state: State
}

/// Chooses between the earlier and later version of each record of one shard, so that a restore
/// across a gap yields intact collections. It takes two passes, because a key and its pages are far
/// apart: `examine` every record, call `decide`, and then `select` them. Memory grows by an ID per
/// collection, and by a root per collection that was created, replaced, renamed or deleted after
/// the gap began.
public struct CollectionRollback: Sendable {
    /// The root record of a collection that exists after the gap in the backup, under a key that had another value or
    /// none before the gap.
    private struct NewRoot {
        var key: Bytes
        var sequencer: Sequencer
        /// The page owner ID (which identifies a collection's pages) of the key's value before the gap: 0 if that value
        /// had no pages, and nil if the key did not exist.
        var earlierOwner: UInt64?
    }

    private enum Choice {
        case earlier
        case omitted
        case renamed(RecordChange)
    }

    private let prefixCount: Int
    /// The ranges of routed keys whose changes may be missing.
    private let gaps: [KeyRange]

    /// The page owner IDs of the collections stored under the same key before and after the gap.
    private var unmoved: Set<UInt64> = []
    /// The page owner IDs of the collections whose records all lie outside `gaps`. These collections lack no change, so
    /// their newest version is restored.
    private var unaffected: Set<UInt64> = []
    private var newRoots: [UInt64: [NewRoot]] = [:]
    /// By collection (page owner ID), its root record from before the gap, if its key was later changed or deleted.
    private var formerRoots: [UInt64: RecordChange] = [:]
    /// The page owner IDs of the collections whose page 0, which holds their key, exists once all readable changes are
    /// applied. That page is written when a collection first gets pages.
    private var laterKeyPages: Set<UInt64> = []

    /// The page owner IDs of the collections that are restored as they were before the gap.
    private var rolledBack: Set<UInt64> = []
    private var choices: [Bytes: Choice] = [:]
    /// By collection (page owner ID), the routed key under which it is restored. The key is written into the
    /// collection's page 0, which may still hold the key from before a rename.
    private var keys: [UInt64: Bytes] = [:]
    /// The collections that are restored in an outdated version or not at all. A collection that changed only during
    /// the gap in the backup cannot be detected, and is not listed.
    public private(set) var incomplete: [IncompleteCollection] = []

    public init(_ partitioning: Partitioning, gaps: [KeyRange]) {
        prefixCount = partitioning.prefixByteCount
        self.gaps = gaps
    }

    // MARK: First pass

    public mutating func examine(_ versions: RecordVersions) {
        if let later = versions.later, let page = page(later) {
            if page.number == 0 { laterKeyPages.insert(page.owner) }
            return
        }
        let earlierOwner = versions.earlier.map(Self.owner)
        let laterOwner = versions.later.map(Self.owner) ?? 0
        if let earlier = versions.earlier, let owner = earlierOwner, owner != 0, owner != laterOwner
        {
            formerRoots[owner] = earlier
        }
        guard let later = versions.later, laterOwner != 0 else { return }
        if !isAffected(later.key) {
            unaffected.insert(laterOwner)
        } else if earlierOwner == laterOwner {
            unmoved.insert(laterOwner)
            if versions.earlier?.sequencer != later.sequencer { report(later.key, .outdated) }
        } else {
            newRoots[laterOwner, default: []].append(
                NewRoot(key: later.key, sequencer: later.sequencer, earlierOwner: earlierOwner))
        }
    }

    public mutating func decide() {
        rolledBack = unmoved.subtracting(unaffected)
        var unusable: [NewRoot] = []
        for (owner, roots) in newRoots {
            // If the gap hides a RENAME, two keys refer to the same pages.
            var roots = roots.sorted { $0.sequencer < $1.sequencer }
            let isFree = !unmoved.contains(owner) && !unaffected.contains(owner)
            if isFree, var former = formerRoots[owner], let root = roots.popLast() {
                former.key = root.key
                (choices[root.key], keys[owner]) = (.renamed(former), root.key)
                rolledBack.insert(owner)
                report(root.key, .outdated)
            } else if isFree, laterKeyPages.contains(owner) {
                keys[owner] = roots.popLast()?.key
            }
            unusable += roots
        }
        for root in unusable {
            let isWhole =
                root.earlierOwner.map { owner in
                    owner == 0 || !unaffected.contains(owner) && rolledBack.insert(owner).inserted
                } ?? false
            choices[root.key] = isWhole ? .earlier : .omitted
            report(root.key, isWhole ? .outdated : .missing)
        }
        incomplete.sort { compareBytes($0.key, $1.key) < 0 }
        (unmoved, newRoots, formerRoots, laterKeyPages) = ([], [:], [:], [])
    }

    // MARK: Second pass

    /// Returns the version of the record to restore, or nil to omit it.
    public func select(_ versions: RecordVersions) -> RecordChange? {
        guard let either = versions.later ?? versions.earlier else { return nil }
        if let page = page(either) {
            var record = rolledBack.contains(page.owner) ? versions.earlier : versions.later
            if page.number == 0, let key = keys[page.owner], let flags = record?.record?.first {
                record?.record = [flags] + key.dropFirst(prefixCount)
            }
            return record
        }
        guard let later = versions.later else { return nil }
        let owner = Self.owner(later)
        guard owner != 0, isAffected(later.key) else { return later }
        switch choices[later.key] {
        case .earlier: return versions.earlier
        case .omitted: return nil
        case .renamed(let root): return root
        case nil where rolledBack.contains(owner): return versions.earlier
        // The collection has another key by now.
        case nil: return unaffected.contains(owner) ? nil : later
        }
    }

    // MARK: Records

    private mutating func report(_ routedKey: Bytes, _ state: IncompleteCollection.State) {
        incomplete.append(
            IncompleteCollection(key: Bytes(routedKey.dropFirst(prefixCount)), state: state))
    }

    /// Whether changes may be missing for the key, or for any collection page with the same routing prefix.
    private func isAffected(_ routedKey: Bytes) -> Bool {
        let prefix = Bytes(routedKey.prefix(prefixCount))
        let pages = KeyRange(
            start: prefix + ReservedKey.range.start, end: ReservedKey.range.end.map { prefix + $0 })
        return gaps.contains { $0.contains(routedKey) || $0.overlaps(pages) }
    }

    private func page(_ record: RecordChange) -> (number: UInt32, owner: UInt64, slot: UInt16)? {
        record.key.dropFirst(prefixCount).withUnsafeBytes(ReservedKey.parsePage)
    }

    /// Returns the page owner ID if the record is the root of a collection with pages, and
    /// otherwise 0.
    private static func owner(_ record: RecordChange) -> UInt64 {
        guard let body = record.record, let flags = body.first else { return 0 }
        return body.dropFirst().withUnsafeBytes {
            (try? StoredValue(flags: flags, $0))?.pageOwner ?? 0
        }
    }
}
