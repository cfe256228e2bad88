// The commands of one step of a table swap. They are idempotent, so a new controller starts the step again.

import KVBase
import ShardCore

struct SwapProgress: Sendable {
    enum Work: Hashable, Sendable {
        case raiseEpoch(TableID, in: GroupID)
        case claimName(TableID)

        var table: TableID {
            switch self {
            case .raiseEpoch(let table, _), .claimName(let table): table
            }
        }
    }

    private struct Entry: Sendable {
        let task: Work
        /// The latest attempts. A slow group may confirm an earlier one.
        var commands: [UInt64] = []
        var dueAt = Instant.origin
    }

    private static let attemptsKept = 8

    private var entries: [Entry]
    /// The shards whose placements the step waits for.
    let quorumShards: [ShardID]

    init(_ tasks: [Work], quorumShards: [ShardID] = []) {
        var seen: Set<Work> = []
        entries = tasks.filter { seen.insert($0).inserted }.map { Entry(task: $0) }
        self.quorumShards = quorumShards
    }

    var pending: [Work] { entries.map(\.task) }
    var commands: [UInt64] { entries.flatMap(\.commands) }

    func task(of command: UInt64) -> Work? { entries.first { $0.commands.contains(command) }?.task }

    func due(at now: Instant) -> [Work] { entries.filter { $0.dueAt <= now }.map(\.task) }

    /// Returns a command whose outcome is no longer awaited.
    mutating func didSend(_ task: Work, as command: UInt64, repeatAt: Instant) -> UInt64? {
        guard let index = entries.firstIndex(where: { $0.task == task }) else { return command }
        entries[index].dueAt = repeatAt
        entries[index].commands.append(command)
        return entries[index].commands.count > Self.attemptsKept
            ? entries[index].commands.removeFirst() : nil
    }

    /// Ends the task of `command`. Returns all its attempts.
    mutating func confirm(_ command: UInt64) -> [UInt64] {
        entries.firstIndex { $0.commands.contains(command) }.map { entries.remove(at: $0).commands }
            ?? []
    }
}
