// The scripts that SCRIPT LOAD has stored in a database.
//
// Each is a record under its digest in hexadecimal. An index record lists the digests, oldest first.

import KVBase
import RESP
import RedisCommands

struct ScriptStore {
    /// The most stored scripts. Loading another evicts the oldest, which clients load again after NOSCRIPT.
    static let countMax = 1_024
    static let sourceBytesMax = 256 << 10
    private static let digestBytes = 40

    let workspace: Workspace
    let engine: any ScriptEngine

    func run(_ command: ParsedCommand, into reply: inout RESPWriter) throws(DatabaseError) {
        if command.argument(1, is: "LOAD"), command.count == 3 {
            reply.bulk(try load(command[2]))
        } else if command.argument(1, is: "EXISTS") {
            reply.array(count: command.count - 2)
            for position in 2..<command.count {
                reply.integer(try source(of: command[position]) == nil ? 0 : 1)
            }
        } else if command.argument(1, is: "SOURCE"), command.count == 3 {
            if let source = try source(of: command[2]) { reply.bulk(source) } else { reply.null() }
        } else if command.argument(1, is: "FLUSH"),
            command.count == 2
                || command.count == 3
                    && (command.argument(2, is: "ASYNC") || command.argument(2, is: "SYNC"))
        {
            try keepNewest(0, of: workspace.script([]) ?? [])
            reply.ok()
        } else {
            throw .syntax
        }
    }

    private func source(of argument: UnsafeRawBufferPointer) throws(DatabaseError) -> Bytes? {
        guard let digest = ScriptCommands.digest(argument) else { return nil }
        return try workspace.script(digest)
    }

    private func load(_ source: UnsafeRawBufferPointer) throws(DatabaseError) -> Bytes {
        guard source.count <= Self.sourceBytesMax else {
            throw DatabaseError(
                .tooLarge,
                "script too large: \(source.count) bytes; at most \(Self.sourceBytesMax) can be stored"
            )
        }
        let digest = ScriptCommands.text(ofDigest: engine.sha1(source))
        guard try workspace.script(digest) == nil else { return digest }
        if let problem = engine.check(source, within: workspace.budget) {
            throw DatabaseError(.invalidRequest, problem)
        }
        try workspace.setScript(digest, to: Bytes(source))
        try keepNewest(Self.countMax, of: (workspace.script([]) ?? []) + digest)
        return digest
    }

    private func keepNewest(_ count: Int, of index: Bytes) throws(DatabaseError) {
        var index = index[...]
        while index.count > count * Self.digestBytes {
            try workspace.setScript(Bytes(index.prefix(Self.digestBytes)), to: nil)
            index = index.dropFirst(Self.digestBytes)
        }
        try workspace.setScript([], to: index.isEmpty ? nil : Bytes(index))
    }
}
