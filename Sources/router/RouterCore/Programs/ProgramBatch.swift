// The commands at the front of a connection's queue that one program carries.

import KVBase
import LeaderCommands

struct ProgramBatch {
    /// The maximum size in bytes of the pipelined commands in one program, unless the first command alone is larger.
    /// Commands that do not fit wait for the next program.
    static let pipelineBytesMax = 256 << 10

    /// The commands, encoded in RESP. If they exceed a frame, they are in `pieces` instead.
    private(set) var commands: Bytes = []
    private(set) var pieces = Pieces()
    private(set) var scripts = ProgramScripts()
    private(set) var inlinedScriptBytes = 0
    private(set) var count = 0
    /// Whether any command of the batch is a write or a quorum read, so that the program must pass through the Raft
    /// log.
    private(set) var isLogged = false
    private(set) var needsRules = false
    private(set) var needsAllReplicas = false

    /// Creates an empty batch for a transaction.
    init() {}

    /// Creates a batch of the first command of `queue`, and of the following commands as long as they fit and `mayJoin`
    /// accepts them. A command with `ACKS ALL` gets a batch of its own, since a missing replica fails its whole
    /// program.
    init(pipeline queue: ArraySlice<QueuedCommand>, mayJoin: (QueuedCommand) -> Bool) {
        for command in queue {
            guard
                count == 0
                    || pieces.isEmpty && !needsAllReplicas && !command.needsAllReplicas
                        && byteCount + addedBytes(of: command) <= Self.pipelineBytesMax
                        && mayJoin(command)
            else { break }
            append(command)
        }
    }

    private var byteCount: Int { commands.count + scripts.byteCount }

    private func addedBytes(of command: QueuedCommand) -> Int {
        guard let script = command.script, !scripts.contains(script) else {
            return command.byteCount
        }
        return command.byteCount + script.byteCount
    }

    /// Adds a command to the batch. Does nothing if the batch's `commands` and `scripts` already exceed
    /// `Limits.programBytesMax`.
    mutating func append(_ command: QueuedCommand) {
        guard byteCount <= Limits.programBytesMax else { return }
        if let script = command.script { scripts.insert(script) }
        if !pieces.isEmpty || byteCount + command.byteCount > Limits.programBytesMax {
            pieces.append(exchange(&commands, with: []))
            var encoded: Bytes = []
            command.encode(into: &encoded)
            pieces.append(encoded)
        } else {
            command.encode(into: &commands)
        }
        inlinedScriptBytes += command.inlinedScriptBytes
        count += 1
        isLogged = isLogged || command.isWrite || command.needsQuorum
        needsRules = needsRules || command.needsRules
        needsAllReplicas = needsAllReplicas || command.needsAllReplicas
    }
}
