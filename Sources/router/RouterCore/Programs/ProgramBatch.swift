// The commands at the front of a connection's queue that one program carries.

import KVBase
import LeaderCommands

struct ProgramBatch {
    /// The most bytes of pipelined commands in one program, unless the first alone is larger. Others wait for the next.
    static let pipelineBytesMax = 256 << 10

    /// The commands, encoded in RESP.
    private(set) var commands: Bytes = []
    private(set) var scripts = ProgramScripts()
    private(set) var count = 0
    /// The program writes or reads at a quorum, so it must pass through the log.
    private(set) var isLogged = false
    private(set) var needsRules = false
    private(set) var needsAllReplicas = false

    /// Takes all commands of a transaction, but stops early once they exceed the size limit of a program.
    init(transaction queue: ArraySlice<QueuedCommand>) {
        for command in queue where byteCount <= Limits.programBytesMax { append(command) }
    }

    /// Takes the first command of the queue, and those after it as long as they fit and `mayJoin` accepts them. One
    /// that needs all replicas (`ACKS ALL`) goes alone, since a missing replica fails its whole program.
    init(pipeline queue: ArraySlice<QueuedCommand>, mayJoin: (QueuedCommand) -> Bool) {
        for command in queue {
            guard
                count == 0
                    || !needsAllReplicas && !command.needsAllReplicas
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

    private mutating func append(_ command: QueuedCommand) {
        command.encode(into: &commands)
        if let script = command.script { scripts.insert(script) }
        count += 1
        isLogged = isLogged || command.isWrite || command.needsQuorum
        needsRules = needsRules || command.needsRules
        needsAllReplicas = needsAllReplicas || command.needsAllReplicas
    }
}
