import KVBase
import ValueCore

/// Visits the keys that a program sees, in order: the shard's keys, merged with the program's own writes and deletions.
struct KeyWalk {
    private static let pageMax = 512

    private let host: any ProgramHost
    private let workspace: Workspace
    /// A sorted copy of the first `createdCount` keys of `workspace.createdKeys`.
    private var created = SortedKeys()
    private var createdCount = 0

    init(_ host: any ProgramHost, _ workspace: Workspace) {
        self.host = host
        self.workspace = workspace
    }

    /// Calls `body` for the keys in `range` while it returns true, and returns whether the walk reached the end.
    /// `expected` is the number of keys that the caller probably needs. With `includingDeleted`, keys that the program
    /// has deleted are visited too, with the kind `.string`.
    @discardableResult
    mutating func forEach(
        in range: KeyRange, expected: Int = .max, includingDeleted: Bool = false,
        _ body: (Bytes, ValueKind) throws(DatabaseError) -> Bool
    ) throws(DatabaseError) -> Bool {
        created.insert(workspace.createdKeys[createdCount...])
        createdCount = workspace.createdKeys.count
        var (range, limit) = (range, min(expected, Self.pageMax))
        while !range.isEmpty {
            let (keys, next) = try page(of: range, limit: limit)
            for (key, stored) in keys {
                let storedKind = stored.flatMap {
                    workspace.isLive(until: $0.deadline) ? $0.kind : nil
                }
                var kind = storedKind
                if let written = workspace.writtenValue(of: key) {
                    kind = written.flatMap { workspace.isLive(until: $0.deadline) ? $0.kind : nil }
                    if includingDeleted, kind == nil { kind = .string }
                }
                if let kind, try !body(key, kind) { return false }
            }
            guard let next else { break }
            (range.start, limit) = (next, min(2 * limit, Self.pageMax))
        }
        return true
    }

    /// Returns one page of the shard's keys in `range`, merged with the keys that the program has created, and the key
    /// at which the next page starts.
    private func page(of range: KeyRange, limit: Int) throws(DatabaseError)
        -> (keys: [(key: Bytes, stored: KeyPage.Entry?)], next: Bytes?)
    {
        try workspace.budget.check()
        var own = created.keys(in: range, limit: limit + 1)[...]
        let ownEnd = own.count > limit ? own.popLast() : nil
        let page: KeyPage
        do {
            page = try host.keys(
                in: KeyRange(start: range.start, end: ownEnd ?? range.end), limit: limit)
        } catch {
            throw workspace.fail(error)
        }
        var keys: [(key: Bytes, stored: KeyPage.Entry?)] = []
        for entry in page.entries {
            while let key = own.first, compareBytes(key, entry.key) <= 0 {
                own.removeFirst()
                if key != entry.key { keys.append((key, nil)) }
            }
            keys.append((entry.key, entry))
        }
        let covered = KeyRange(start: range.start, end: page.next)
        for key in own where covered.contains(key) { keys.append((key, nil)) }
        return (keys, page.next ?? ownEnd)
    }
}
