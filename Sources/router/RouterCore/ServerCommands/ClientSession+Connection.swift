// Commands about the client's own connection: the greeting, the password, its end.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

extension CommandTable {
    static let connectionCommands: [CommandDefinition] = [
        .init(
            name: "ping", arity: -1, group: .connection, access: .nothing, form: "[text]",
            summary: "test the connection; returns PONG, or the given text"
        ) { $0.ping($1) },
        .init(
            name: "echo", arity: 2, group: .connection, access: .nothing, form: "text",
            summary: "return the given text"
        ) {
            session, command in
            session.reply { $0.bulk(command[1]) }
        },
        .init(
            name: "hello", arity: -1, group: .connection, access: .nothing, isBarrier: true,
            isOpen: true,
            form: "[2|3 [AUTH user password] [SETNAME name]]",
            summary: "choose the protocol version"
        ) { $0.greet($1) },
        .init(
            name: "auth", arity: -2, group: .connection, access: .nothing, isBarrier: true,
            isOpen: true,
            form: "[user] password", summary: "authenticate this connection"
        ) { $0.authenticate($1) },
        .init(
            name: "quit", arity: -1, group: .connection, access: .nothing,
            isBarrier: true, isOpen: true,
            summary: "close the connection", afterMulti: .run
        ) { session, _ in
            session.reply { $0.ok() }
            session.closeAfterReplies()
        },
        .init(
            name: "reset", arity: 1, group: .connection, access: .nothing,
            isBarrier: true, isOpen: true,
            summary: "reset the connection's state", afterMulti: .run
        ) { session, _ in session.reset() },
        .init(
            name: "kv.ready", arity: 1, group: .rangekeeper, access: .nothing, isOpen: true,
            summary:
                "return READY, or an error while this router cannot serve requests; needs no password"
        ) { session, _ in session.tellReadiness() },
    ]
}

extension ClientSession {
    /// The newest Redis version that has no form of these commands which is missing here, for clients that
    /// look at it.
    static let compatibleVersion = "7.2.0"

    fileprivate func ping(_ command: ParsedCommand) {
        guard command.count <= 2 else { return refuseArity("ping") }
        guard !pubSub.isRestricted else { return pubSub.pong(command) }
        if command.count == 2 {
            reply { $0.bulk(command[1]) }
        } else {
            reply { $0.simple("PONG") }
        }
    }

    fileprivate func reset() {
        pubSub.reset()
        replies.version = .two
        transaction.reset()
        database = .zero
        rename([])
        setReplies(.on)
        identify()
        reply { $0.simple("RESET") }
    }

    /// For what stands before several routers and asks each of them which to use.
    fileprivate func tellReadiness() {
        if transport.pendingWriteBytes == 0 { authentication.countHealthCheck() }
        if let reason = router.host.checkReadiness() {
            reply(DatabaseError(.unavailable, reason))
        } else {
            reply { $0.simple("READY") }
        }
    }

    // MARK: Greeting

    /// Changes nothing unless all of it is right.
    fileprivate func greet(_ command: ParsedCommand) {
        func refuse(_ message: String) { reply(DatabaseError(.invalidRequest, message)) }
        guard !authentication.isBarred else { return refuseStranger() }
        var wanted = version
        if command.count > 1 {
            guard let number = command.integer(1) else {
                return refuse("Protocol version is not an integer or out of range")
            }
            guard let known = UInt8(exactly: number).flatMap(RESPVersion.init) else {
                return reply { $0.error("NOPROTO", "unsupported protocol version") }
            }
            wanted = known
        }
        var credentials: (user: Bytes, password: Bytes)?
        var name: Bytes?
        var place = 2
        while place < command.count {
            if command.argument(place, is: "AUTH"), place + 2 < command.count {
                credentials = (command.bytes(place + 1), command.bytes(place + 2))
                place += 3
            } else if command.argument(place, is: "SETNAME"), place + 1 < command.count {
                name = command.bytes(place + 1)
                place += 2
            } else {
                let option = command.text(place).prefix(32)
                return refuse("Syntax error in HELLO option '\(option)'")
            }
        }
        if let name, !checkWord(name, "Client names") { return }
        let (chosenName, chosenVersion) = (name, wanted)
        func welcome(_ session: ClientSession, _ slot: UInt32) {
            if let chosenName { session.rename(chosenName) }
            session.replies.version = chosenVersion
            session.finish(slot) { Self.writeGreeting(of: session.serial, chosenVersion, &$0) }
        }
        if let credentials { return logIn(credentials.user, credentials.password, welcome) }
        guard account != nil else {
            if router.access.isUntold { return refuseStranger() }
            return reply {
                $0.error(
                    "NOAUTH",
                    "HELLO must be called with the client already authenticated, otherwise the "
                        + "HELLO <proto> AUTH <user> <pass> option can be used")
            }
        }
        welcome(self, openSlot(.other))
    }

    private static func writeGreeting(
        of client: UInt64, _ version: RESPVersion, _ writer: inout RESPWriter
    ) {
        writer.map(pairs: 7)
        writer.bulk("server")
        writer.bulk("rangekeeper")
        writer.bulk("version")
        writer.bulk(compatibleVersion)
        writer.bulk("proto")
        writer.integer(Int64(version.rawValue))
        writer.bulk("id")
        writer.integer(Int64(client))
        writer.bulk("mode")
        writer.bulk("standalone")
        writer.bulk("role")
        writer.bulk("master")
        writer.bulk("modules")
        writer.array(count: 0)
    }

    // MARK: Password

    /// Libraries that were told a user say it also where no password is wanted; who says a password alone hears
    /// that there is none.
    fileprivate func authenticate(_ command: ParsedCommand) {
        guard command.count <= 3 else { return refuseSyntax() }
        guard !authentication.isBarred else { return refuseStranger() }
        if command.count == 2, case .welcome = router.access.claim(User.defaultName) {
            return reply {
                $0.error(
                    "ERR",
                    "AUTH <password> called without any password configured for the default user. "
                        + "Are you sure your configuration is correct?")
            }
        }
        let user = command.count == 3 ? command.bytes(1) : Bytes(User.defaultName.utf8)
        logIn(user, command.bytes(command.count - 1)) { session, slot in
            session.finish(slot) { $0.ok() }
        }
    }
}
