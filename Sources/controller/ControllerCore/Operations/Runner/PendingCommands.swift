import KVBase

/// The commands that a stored step has sent about many subjects at once, such as all shards of a table.
/// The runner keeps their IDs here, so a machine only needs to name the subject.
struct PendingCommands: Sendable {
    enum Subject: Hashable, Sendable {
        case shard(ShardID)
        case group(GroupID)
        /// The reservation of the table's name in `_keys`.
        case name(TableID)
        /// The epoch of the table's shards in one group.
        case epoch(TableID, in: GroupID)
    }

    /// The outcomes of this many attempts per subject are accepted, because a slow group may confirm an earlier one.
    private static let attemptsKept = 8

    /// The IDs of the pending commands about each subject, the newest last. The order of the subjects has no effect.
    private var commands: [Subject: [UInt64]] = [:]

    /// Records a command that was sent. Returns the ID of an old attempt whose outcome no longer counts, if any.
    mutating func add(_ command: UInt64, about subject: Subject) -> UInt64? {
        commands[subject, default: []].append(command)
        // The commands for a group may be a batch of different ones, which all count.
        if case .group = subject { return nil }
        guard commands[subject, default: []].count > Self.attemptsKept else { return nil }
        return commands[subject]?.removeFirst()
    }

    /// Forgets a command whose outcome has arrived.
    mutating func remove(_ command: UInt64, about subject: Subject) {
        commands[subject]?.removeAll { $0 == command }
    }

    mutating func remove(about subject: Subject) -> [UInt64] {
        commands.removeValue(forKey: subject) ?? []
    }

    mutating func removeAll() -> [UInt64] {
        defer { commands = [:] }
        return commands.values.flatMap { $0 }
    }
}
