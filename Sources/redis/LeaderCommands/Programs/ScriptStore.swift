// The scripts that SCRIPT LOAD has stored in a database.
//
// Each is a record under its digest in hexadecimal. An index record lists the digests, oldest first. Another
// record lists the users that loaded them.

import KVBase
import RESP
import RedisCommands

struct ScriptStore {
    static let sourceBytesMax = 256 << 10
    /// The name that takes the place of a digest in the key of the record that lists the scripts' users.
    private static let usersName = Bytes("users".utf8)

    let workspace: Workspace
    let engine: any ScriptEngine
    /// The name of the user who runs the SCRIPT command (`Program.user`); empty if unknown.
    let user: String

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
            try flush()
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
        var index = try index()
        // Clients load an evicted script again after NOSCRIPT.
        for evicted in index.append(digest, of: user) { try workspace.setScript(evicted, to: nil) }
        try workspace.setScript([], to: index.encodedDigests)
        try store(users: index.encodedUsers)
        return digest
    }

    private func flush() throws(DatabaseError) {
        for digest in try index().digests { try workspace.setScript(digest, to: nil) }
        try workspace.setScript([], to: nil)
        try store(users: nil)
    }

    private func index() throws(DatabaseError) -> ScriptIndex {
        try ScriptIndex(
            digests: workspace.script([]) ?? [], users: workspace.script(Self.usersName) ?? [])
    }

    private func store(users: Bytes?) throws(DatabaseError) {
        guard try workspace.script(Self.usersName) != users else { return }
        try workspace.setScript(Self.usersName, to: users)
    }
}
