import KVBase
import ReplicationCore
import ShardCore
import ValueCore

/// The keys that a run of log entries may have written. A replica uses them after a restart to back up changes that it
/// had applied but not yet saved, reading the current values from its store.
public struct ChangedKeys: Sendable {
    /// The routed keys that may have been written, by the shard that holds them after the last entry.
    public private(set) var keys: [ShardID: Set<Bytes>] = [:]
    /// The shards into which an inline hash was converted. All their records may be new.
    public private(set) var grown: Set<ShardID> = []
    /// The highest sequencer that the entries were logged with; `.zero` when none has one.
    public private(set) var mark = Sequencer.zero

    private let shards: SortedRecords<ShardID, OwnedShard>
    /// Maps each shard that was merged away to the neighbour that absorbed it.
    private var heirs: [ShardID: ShardID] = [:]

    /// Collects the keys that `entries` may have written. `shards` is the group's state after the last entry. Returns
    /// nil if the changes cannot be rebuilt from keys: an entry is undecodable or adds, fences, removes or flushes a
    /// shard, or a large commit has written records or is about to.
    public init?(
        _ entries: some Collection<LogEntry>, shards: SortedRecords<ShardID, OwnedShard>
    ) {
        self.shards = shards
        guard shards.elements.allSatisfy({ $0.commit?.decision == nil }) else { return nil }
        do throws(DatabaseError) {
            // Commands come first, because the keys written before a merge are now in another shard.
            for entry in entries where entry.kind == .command {
                guard try recordCommands(of: entry) else { return nil }
            }
            for entry in entries where entry.kind == .command {
                try Self.forEachStep(of: entry) { (step) throws(DatabaseError) in
                    if case .write(let operation) = step { try addKeys(operation) }
                }
            }
        } catch {
            return nil
        }
    }

    private mutating func recordCommands(of entry: LogEntry) throws(DatabaseError) -> Bool {
        var isFound = true
        var joined: [(ShardID, ShardID)] = []
        mark = max(
            mark,
            try Self.forEachStep(of: entry) { (step) throws(DatabaseError) in
                if case .commit(let step) = step, step.endsSpan { isFound = false }
                guard case .command(let command) = step else { return }
                if command.endsSpan { isFound = false }
                if case .shard(.merge(let heir, _, let neighbour, _)) = command {
                    joined.append((neighbour, heir))
                }
            })
        for (neighbour, heir) in joined { heirs[neighbour] = heir }
        return isFound
    }

    /// Calls `body` with each step in the entry's batch, and returns the entry's highest sequencer.
    @discardableResult
    private static func forEachStep(
        of entry: LogEntry, _ body: (LoggedStep) throws(DatabaseError) -> Void
    ) throws(DatabaseError) -> Sequencer {
        try entry.payload.withRawBytes { (payload) throws(DatabaseError) in
            var batch = try CommandBatch(payload)
            for _ in 0..<batch.count { try body(try batch.next()) }
            return batch.last
        }
    }

    private mutating func addKeys(_ operation: ClientOperation) throws(DatabaseError) {
        guard operation.code != .transact else {
            var reader = ByteReader(operation.value)
            let transaction = try Transaction(from: &reader)
            for part in transaction.operations + transaction.effects where part.code.isWrite {
                try addKeys(part)
            }
            return
        }
        guard operation.code != .result, let named = shard(operation.shard) else { return }
        let key = named.partitioning.routedKey(operation.key)
        // A later split may have moved the key to another shard.
        let holder =
            named.shard.range.contains(key)
            ? named
            : shards.elements.first {
                $0.shard.table == named.shard.table && $0.shard.range.contains(key)
            }
        if let holder { keys[holder.shard.id, default: []].insert(key) }
        if operation.code == .updateKey,
            case .claim(_, into: let heir) = try RecordUpdate(operation.value).action, heir != .none
        {
            grown.insert(heir)
        }
    }

    /// Returns the shard `id` or, if it was merged away during the entries, the shard that absorbed it. Returns nil if
    /// the group has neither.
    private func shard(_ id: ShardID) -> OwnedShard? {
        var id = id
        // A merge that was refused leaves the neighbour where it is. Each step leads to another shard.
        for _ in 0...heirs.count {
            if let held = shards[id] { return held }
            guard let heir = heirs[id] else { return nil }
            id = heir
        }
        return nil
    }
}
