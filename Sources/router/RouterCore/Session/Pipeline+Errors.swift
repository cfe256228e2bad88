// Checks that several kinds of commands share, and their error replies.

import KVBase
import RESP
import SecurityCore

extension Pipeline {

    /// Parses a glob pattern. Returns nil after an error reply.
    func readPattern(_ bytes: Bytes) -> GlobPattern? {
        do throws(DatabaseError) {
            return try GlobPattern(validating: bytes)
        } catch {
            reply(error)
            return nil
        }
    }

    func refuseSubcommand(_ command: ParsedCommand) {
        let name = command.text(0).uppercased().prefix(32)
        reply(
            DatabaseError(
                .invalidRequest,
                "unknown subcommand '\(command.text(1).prefix(32))'. Try \(name) HELP."))
    }

    /// Checks that `word` has only printable ASCII characters and no space, as CLIENT LIST needs. Otherwise replies
    /// with an error that calls the word `what`, and returns false.
    func checkWord(_ word: Bytes, _ what: String) -> Bool {
        if word.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) { return true }
        reply(
            DatabaseError(
                .invalidRequest,
                "\(what) cannot contain spaces, newlines or special characters."))
        return false
    }

    func refuseUnauthenticated() {
        guard !router.access.isUninitialized else { return reply(AccessPolicy.uninitialized) }
        router.statistics.count(connection.authentication.isBarred ? .plainText : .login)
        reply { writer in
            if connection.authentication.isBarred {
                writer.error("NOAUTH", Connection.needsTLS)
            } else if connection.isRefusedAsRemote {
                writer.error("NOAUTH", Connection.needsOpenCluster)
            } else {
                writer.error("NOAUTH", "Authentication required.")
            }
        }
    }

    /// Checks the client's permissions for a command. Returns false after replying with an error.
    func checkPermissions(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        guard let denial = connection.denial(of: command, id) else { return true }
        refuse(denial)
        return false
    }

    /// Checks that the client has the `wanted` permissions on `name`. It is for needs that appear only while a command
    /// runs, such as creating a table. Returns false after replying with an error.
    func checkPermissions(_ wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Bool {
        guard let denial = connection.denial(of: wanted, on: name) else { return true }
        refuse(denial)
        return false
    }

    /// Records the refusal, and replies that a permission is missing. `slot` is the command's reply slot, if it has one
    /// already.
    func refuse(_ denial: Denial, in slot: UInt32? = nil) {
        connection.recordRefusal(.rights, denial.reason)
        func write(_ writer: inout RESPWriter) {
            denial.write(user: connection.userName, into: &writer)
        }
        if let slot { finish(slot, write) } else { reply(write) }
    }
}
