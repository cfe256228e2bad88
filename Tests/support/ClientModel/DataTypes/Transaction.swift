/// `MULTI` and `EXEC` around other commands, optionally after `WATCH`.
final class Transaction {
    private let client: Int
    private var watched: [Key] = []
    private var hasWatchFailed = false

    init(client: Int) { self.client = client }

    func watch(_ keys: [Key]) -> Command {
        watched = keys
        let parts = keys.map { key in
            Command.write([], key) { [client] store, _ in
                store.watch(key, by: client)
                return .ok
            }.with(\.isBarrier, true)
        }
        var command = Command.combining(["WATCH"] + keys.map(\.name), parts, .ok, isAtomic: false)
        command.followUp = { exchange in
            self.hasWatchFailed = exchange.reply?.errorCode != nil
            return nil
        }
        return command.with(\.isBarrier, true)
    }

    func execute(_ commands: [Command]) -> Command {
        let body = Command.combining(["EXEC"], commands, .array, isAtomic: true)
        var command = body
        command.preamble = [["MULTI"]] + commands.map(\.words)
        command.keys += watched
        command.isBarrier = true
        command.model = { [self] store, observed in
            let aborts =
                if hasWatchFailed {
                    observed == .null || watched.contains(where: body.keys.contains)
                } else {
                    // Watching a missing key can cause a spurious conflict. The model lacks the times of a stream's
                    // consumers, which a blocked read changes long before it takes effect.
                    watched.contains {
                        store[$0].watchers & (1 << client) == 0
                            || (observed == .null && !store[$0].exists)
                            || (observed == .null && Streams.hasGroup($0, in: store))
                            || (observed == .null
                                && store[$0].doubtfulWatchers & (1 << client) != 0)
                    }
                }
            if aborts || observed == .null && Self.mayFailCondition(commands, on: store) {
                return .null
            }
            var changed = store
            let reply = body.model(&changed, observed)
            guard reply.elements?.contains(Records.failedCondition) != true else { return .null }
            store = changed
            return reply
        }
        return command
    }

    /// Whether the condition of one of `commands` may fail after the earlier ones have run. The model does not know
    /// every sequencer.
    private static func mayFailCondition(_ commands: [Command], on store: Store) -> Bool {
        var store = store
        return commands.contains { command in
            var trial = store
            _ = command.model(&store, nil)
            return command.words.contains("IF")
                && command.model(&trial, Records.failedCondition) == Records.failedCondition
        }
    }

    /// The leader evaluates `commands`, so adding one on a table fails them all. The error is `ERR` if the table's name
    /// is in another shard of `_keys`.
    func execute(_ commands: [Command], andRead table: String) -> Command {
        var command = execute(commands)
        command.preamble.append(["HGET", table, "field"])
        command.refusal = "ERR"
        return command.with(\.model) { _, _ in .wrongType }
    }

    func discard(_ commands: [Command]) -> Command {
        Command.read(["DISCARD"], commands[0].keys[0]) { _, _ in .ok }
            .with(\.preamble, [["MULTI"]] + commands.map(\.words))
    }
}
