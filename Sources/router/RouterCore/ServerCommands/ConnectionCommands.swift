import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

extension CommandTable {
    static let connectionCommands: [CommandDefinition] = [
        .init(
            name: "ping", arity: -1, group: .connection, access: .nothing, syntax: "[text]",
            summary: "test the connection; returns PONG, or the given text"
        ) { $0.connectionCommands.ping($1) },
        .init(
            name: "echo", arity: 2, group: .connection, access: .nothing, syntax: "text",
            summary: "return the given text"
        ) {
            session, command in
            session.pipeline.reply { $0.bulk(command[1]) }
        },
        .init(
            name: "hello", arity: -1, group: .connection, access: .nothing, isBarrier: true,
            isOpen: true,
            syntax: "[2|3 [AUTH user password] [SETNAME name]]",
            summary: "choose the protocol version"
        ) { $0.connectionCommands.greet($1) },
        .init(
            name: "auth", arity: -2, group: .connection, access: .nothing, isBarrier: true,
            isOpen: true,
            syntax: "[user] password", summary: "authenticate this connection"
        ) { $0.connectionCommands.authenticate($1) },
        .init(
            name: "quit", arity: -1, group: .connection, access: .nothing,
            isBarrier: true, isOpen: true,
            summary: "close the connection", afterMulti: .run
        ) { session, _ in
            session.pipeline.reply { $0.ok() }
            session.pipeline.closeAfterReplies()
        },
        .init(
            name: "reset", arity: 1, group: .connection, access: .nothing,
            isBarrier: true, isOpen: true,
            summary: "reset the connection's state", afterMulti: .run
        ) { session, _ in session.connectionCommands.reset() },
        .init(
            name: "kv.ready", arity: 1, group: .rangekeeper, access: .nothing, isOpen: true,
            summary:
                "return READY, or an error while this router cannot serve requests; needs no password"
        ) { session, _ in session.connectionCommands.reportReadiness() },
    ]
}

/// Runs PING, HELLO, AUTH, RESET and KV.READY, which concern the client's own connection.
struct ConnectionCommands {
    let router: Router
    let connection: Connection
    let keyspace: Keyspace
    let transaction: ClientTransaction
    let pipeline: Pipeline
    let usage: UsageRecorder
    /// The connection's pub/sub executor; nil if the client has never used pub/sub.
    let pubSub: PubSubExecutor?
    let authenticator: Authenticator

    /// The Redis version reported to clients: the newest one for which the supported commands have all their options.
    static let compatibleVersion = "7.2.0"

    fileprivate func ping(_ command: ParsedCommand) {
        guard command.count <= 2 else { return pipeline.reply(.wrongArity("ping")) }
        if let pubSub, pubSub.isRestricted { return pubSub.pong(command) }
        if command.count == 2 {
            pipeline.reply { $0.bulk(command[1]) }
        } else {
            pipeline.reply { $0.simple("PONG") }
        }
    }

    fileprivate func reset() {
        pubSub?.reset()
        pipeline.replies.version = .two
        transaction.reset()
        keyspace.database = .zero
        usage.rename([])
        pipeline.setReplies(.on)
        authenticator.identify()
        pipeline.reply { $0.simple("RESET") }
    }

    /// Runs KV.READY, the health check for load balancers: replies READY, or with the reason why clients should use
    /// another router.
    fileprivate func reportReadiness() {
        if connection.transport.pendingWriteBytes == 0 {
            connection.authentication.countHealthCheck()
        }
        if let reason = router.host.checkReadiness() {
            pipeline.reply(DatabaseError(.unavailable, reason))
        } else {
            pipeline.reply { $0.simple("READY") }
        }
    }

    // MARK: Greeting

    /// Runs HELLO, which changes nothing unless all arguments are valid.
    fileprivate func greet(_ command: ParsedCommand) {
        func refuse(_ message: String) { pipeline.reply(DatabaseError(.invalidRequest, message)) }
        guard !connection.authentication.isBarred else { return pipeline.refuseUnauthenticated() }
        var wanted = pipeline.version
        if command.count > 1 {
            guard let number = command.integer(1) else {
                return refuse("Protocol version is not an integer or out of range")
            }
            guard let known = UInt8(exactly: number).flatMap(RESPVersion.init) else {
                return pipeline.reply { $0.error("NOPROTO", "unsupported protocol version") }
            }
            wanted = known
        }
        var credentials: (user: Bytes, password: Bytes)?
        var name: Bytes?
        var position = 2
        while position < command.count {
            if command.argument(position, is: "AUTH"), position + 2 < command.count {
                credentials = (command.bytes(position + 1), command.bytes(position + 2))
                position += 3
            } else if command.argument(position, is: "SETNAME"), position + 1 < command.count {
                name = command.bytes(position + 1)
                position += 2
            } else {
                let option = command.text(position).prefix(32)
                return refuse("Syntax error in HELLO option '\(option)'")
            }
        }
        if let name, !pipeline.checkWord(name, "Client names") { return }
        let (chosenName, chosenVersion) = (name, wanted)
        let welcome: (UInt32) -> Void = {
            [unowned usage, unowned pipeline, serial = connection.serial] slot in
            if let chosenName { usage.rename(chosenName) }
            pipeline.replies.version = chosenVersion
            pipeline.finish(slot) { Self.writeGreeting(of: serial, chosenVersion, &$0) }
        }
        if let credentials {
            return authenticator.logIn(credentials.user, credentials.password, welcome)
        }
        guard connection.account != nil else {
            if router.access.isUninitialized || connection.isRefusedAsRemote {
                return pipeline.refuseUnauthenticated()
            }
            return pipeline.reply {
                $0.error(
                    "NOAUTH",
                    "HELLO must be called with the client already authenticated, otherwise the "
                        + "HELLO <proto> AUTH <user> <pass> option can be used")
            }
        }
        welcome(pipeline.openSlot(.other))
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

    /// Runs AUTH. As in Redis, `AUTH password` is an error if the default user needs no password. The form with a user
    /// name is not, since libraries send it even then.
    fileprivate func authenticate(_ command: ParsedCommand) {
        guard command.count <= 3 else { return pipeline.reply(.syntax) }
        guard !connection.authentication.isBarred else { return pipeline.refuseUnauthenticated() }
        if command.count == 2, case .accepted = router.access.claim(User.defaultName) {
            return pipeline.reply {
                $0.error(
                    "ERR",
                    "AUTH <password> called without any password configured for the default user. "
                        + "Are you sure your configuration is correct?")
            }
        }
        let user = command.count == 3 ? command.bytes(1) : Bytes(User.defaultName.utf8)
        authenticator.logIn(user, command.bytes(command.count - 1)) { [unowned pipeline] slot in
            pipeline.finish(slot) { $0.ok() }
        }
    }
}

extension ClientSession {
    fileprivate var connectionCommands: ConnectionCommands {
        ConnectionCommands(
            router: router, connection: connection, keyspace: keyspace, transaction: transaction,
            pipeline: pipeline, usage: usage, pubSub: executors.existing.pubSub,
            authenticator: authenticator)
    }
}
