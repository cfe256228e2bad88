// A command that waits for its program, or for the response to it.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

struct QueuedCommand {
    var slot: UInt32 = 0
    /// The key that determines the shard; nil if the command has none.
    let key: Bytes?
    /// The number of the command's keys after the first, each of which counts as another request for quotas. Zero for a
    /// script.
    let additionalKeyCount: Int
    let isWrite: Bool
    /// Whether the program must carry the user's access rules, so that the leader can check them: true for a script or
    /// a command that lists keys.
    let needsRules: Bool
    /// Whether the command names only `key`, and can also run on a table of that name.
    private(set) var acceptsTable = false
    /// Whether the command is a quorum read, which must pass through the Raft log although it writes nothing.
    private(set) var needsQuorum = false
    private(set) var needsAllReplicas = false
    /// The digest of the script whose source this command fetches, if the router issued the command itself for that
    /// purpose; nil for a client's command.
    let lookup: Bytes?
    /// The digest of the script in hexadecimal, for EVAL and EVALSHA.
    var scriptDigest: Bytes?
    /// For each digest of SCRIPT EXISTS, whether the router had the script when the command was queued.
    var cachedScripts: [Bool] = []
    /// The reason to refuse the command, if its user has lost a permission for it since it was queued; otherwise nil.
    var denial: Denial?
    private(set) var encoded: Bytes = []
    /// The script that the program must carry, because `encoded` calls it by its digest.
    private(set) var script: ProgramScripts.Script?

    init(_ command: ParsedCommand, _ id: CommandID) {
        let spec = id.definition.spec
        key = spec.firstKey(of: command)
        isWrite = id.traits.operationClass != .get && id.traits.operationClass != .list
        let isScript = spec.group == .scripting
        needsRules = isScript || spec.access == .allNames
        let hasOneKey = isScript || spec.findKeys == nil && spec.lastKeyPosition == nil
        additionalKeyCount = hasOneKey ? 0 : max(0, spec.keyPositions(of: command).count - 1)
        lookup = nil
        encoded.reserveCapacity(command.byteCount + 32)
        command.encode(into: &encoded)
        guard case .store(let operation) = id.definition.body else { return }
        acceptsTable = id.hasOneKey(command)
        guard id.traits.target == .records else { return }
        // The leader reports invalid arguments.
        switch operation {
        case .get(_, let parse): needsQuorum = (try? parse(command))?.isQuorum == true
        case .put(_, let parse): needsAllReplicas = (try? parse(command))?.options.acks == .all
        case .scan(let parse):
            if case .range(let range)? = try? parse(command).selection {
                needsQuorum = range.isQuorum
            }
        case .delete, .update, .copy: break
        }
    }

    init(lookingUp digest: Bytes) {
        (key, additionalKeyCount, isWrite, needsRules, lookup) = (nil, 0, false, false, digest)
        replace(with: ScriptCommands.lookup(digest))
    }

    var subject: SlowLog.Subject { SlowLog.Subject(key: key, scriptDigest: scriptDigest) }

    /// The size of the encoded command, in bytes, not counting `script`.
    var byteCount: Int { encoded.count }

    /// The number of bytes by which the encoded command would grow if it had the source of `script` in place of its
    /// digest; 0 without a script.
    var inlinedScriptBytes: Int {
        guard let script else { return 0 }
        func argumentBytes(_ count: Int) -> Int { count + String(count).utf8.count }
        // The name of the command also loses the letters SHA, and that of EVALSHA_RO a digit of its length.
        return argumentBytes(script.source.count) - argumentBytes(script.digest.count)
            - (isWrite ? 3 : 4)
    }

    /// Whether the command is a script that may write, and whose source or arguments name PUBLISH or SPUBLISH.
    var mayPublish: Bool {
        guard isWritingScript else { return false }
        let name = Bytes("publish".utf8)
        var isNamed = false
        CommandReader.read(encoded) { command in
            let source = script?.source ?? command.bytes(1)
            isNamed =
                source.indices.dropLast(name.count - 1).contains { start in
                    // The bit turns ASCII letters into lower case.
                    name.indices.allSatisfy { source[start + $0] | 0x20 == name[$0] }
                }
                || (2..<command.count).contains {
                    command.argument($0, is: "PUBLISH") || command.argument($0, is: "SPUBLISH")
                }
        }
        return isNamed
    }

    var isWritingScript: Bool { isWrite && scriptDigest != nil }

    /// Returns the reply for the client. A leader knows only the stored scripts, so its reply to SCRIPT EXISTS gains
    /// the cached ones.
    func completing(_ reply: Bytes) -> Bytes {
        guard !cachedScripts.isEmpty, let stored = try? RESPReply(parsing: reply).elements else {
            return reply
        }
        var writer = RESPWriter(version: .two)
        writer.array(count: stored.count)
        for (found, isCached) in zip(stored, cachedScripts) {
            writer.integer(isCached || found == .integer(1) ? 1 : 0)
        }
        return writer.take()
    }

    mutating func replace(with arguments: [Bytes]) {
        encoded = []
        CommandEncoder.append(arguments, to: &encoded)
    }

    /// Turns any form of EVAL into a call of `script` by its digest.
    mutating func share(_ script: ProgramScripts.Script, in command: ParsedCommand) {
        self.script = script
        // The capacity is not kept if it held a source.
        encoded.removeAll(keepingCapacity: command[1].count <= script.digest.count)
        CommandEncoder.appendHeader(command.count, to: &encoded)
        CommandEncoder.append(
            argument: Bytes((isWrite ? "EVALSHA" : "EVALSHA_RO").utf8), to: &encoded)
        CommandEncoder.append(argument: script.digest, to: &encoded)
        for position in 2..<command.count {
            CommandEncoder.append(argument: command[position], to: &encoded)
        }
    }

    func encode(into bytes: inout Bytes) {
        // An empty array takes the memory over, which saves the copy of a large command.
        if bytes.isEmpty, encoded.count > Limits.valueBytesMax {
            bytes = encoded
        } else {
            bytes += encoded
        }
    }

    /// Frees the command's encoding and script. Call this once a batch that is kept for retries has a copy of them.
    mutating func dropEncoding() { (encoded, script) = ([], nil) }
}
