import KVBase
import PubSubCore
import RESP
import RedisCommands
import SecurityCore

extension CommandTable {
    static let clientCommands: [CommandDefinition] =
        container("client", .connection, "inspect and manage client connections") + [
            CommandDefinition(
                name: "client|id", arity: 2, group: .connection, access: .nothing,
                summary: "return the id of this connection"
            ) { session, _ in
                session.pipeline.reply { $0.integer(Int64(session.connection.serial)) }
            },
            CommandDefinition(
                name: "client|info", arity: 2, group: .connection, access: .nothing,
                summary: "return details of this connection"
            ) { session, _ in session.pipeline.reply { $0.bulk(session.listEntry + "\n") } },
            CommandDefinition(
                name: "client|list", arity: -2, group: .connection, access: .clients(.viewer),
                syntax: "[TYPE type] [ID id [id ...]]",
                summary: "list the client connections of this router"
            ) { $0.clientCommands.listClients($1) },
            CommandDefinition(
                name: "client|getname", arity: 2, group: .connection, access: .nothing,
                summary: "return the name of this connection, or nil"
            ) { session, _ in
                let name = session.connection.profile.name
                session.pipeline.reply { name.isEmpty ? $0.null() : $0.bulk(name) }
            },
            CommandDefinition(
                name: "client|setname", arity: 3, group: .connection, access: .nothing,
                syntax: "name",
                summary: "set the name of this connection"
            ) { $0.clientCommands.setName($1) },
            CommandDefinition(
                name: "client|setinfo", arity: 4, group: .connection, access: .nothing,
                syntax: "LIB-NAME|LIB-VER text",
                summary: "set the client library's name or version"
            ) { $0.clientCommands.setLibrary($1) },
            CommandDefinition(
                name: "client|kill", arity: -3, group: .connection, access: .clients(.operator),
                syntax: "[ID id [id ...]] [ADDR address] [LADDR address] [TYPE type] [USER user] "
                    + "[MAXAGE seconds] [SKIPME YES|NO]",
                summary: "close connections of this router; returns how many"
            ) { $0.clientCommands.killClients($1) },
            CommandDefinition(
                name: "client|reply", arity: 3, group: .connection, access: .nothing,
                isBarrier: true,
                syntax: "ON|OFF|SKIP", summary: "turn replies on or off"
            ) { $0.clientCommands.chooseReplies($1) },
            CommandDefinition(
                name: "client|no-evict", arity: 3, group: .connection, access: .nothing,
                syntax: "ON|OFF",
                summary: "accepted for Redis compatibility, but has no effect"
            ) { $0.clientCommands.acceptSwitch($1) },
            CommandDefinition(
                name: "client|no-touch", arity: 3, group: .connection, access: .nothing,
                syntax: "ON|OFF",
                summary: "accepted, but has no effect: key access times are not tracked"
            ) { $0.clientCommands.acceptSwitch($1) },
            CommandDefinition(
                name: "client|tracking", arity: -3, group: .connection, access: .nothing,
                syntax: "OFF",
                summary: "client-side caching is not supported"
            ) { $0.clientCommands.switchTracking($1) },
            CommandDefinition(
                name: "client|trackinginfo", arity: 2, group: .connection, access: .nothing,
                summary: "report the client-side caching state, which is always off"
            ) { session, _ in session.pipeline.reply { Self.writeNoTracking(&$0) } },
            CommandDefinition(
                name: "client|caching", arity: 3, group: .connection, access: .nothing,
                syntax: "YES|NO",
                summary: "not supported: client-side caching is not available"
            ) { session, _ in session.clientCommands.refuseTracking() },
            CommandDefinition(
                name: "client|getredir", arity: 2, group: .connection, access: .nothing,
                summary: "always returns -1: client-side caching is not supported"
            ) { session, _ in session.pipeline.reply { $0.integer(-1) } },
            CommandDefinition(
                name: "client|pause", arity: -3, group: .connection, access: .nothing,
                syntax: "milliseconds [WRITE|ALL]",
                summary: "not supported: pausing one router would not stop clients of other routers"
            ) { session, _ in
                session.pipeline.reply(
                    DatabaseError(
                        .invalidRequest,
                        "CLIENT PAUSE is not supported: clients could still write through other routers"
                    ))
            },
            CommandDefinition(
                name: "client|unpause", arity: 2, group: .connection, access: .nothing,
                summary: "accepted, but has no effect: clients are never paused"
            ) { session, _ in session.pipeline.reply { $0.ok() } },
            CommandDefinition(
                name: "client|unblock", arity: -3, group: .connection, access: .nothing,
                syntax: "id [TIMEOUT|ERROR]",
                summary: "always returns 0; use CLIENT KILL to end a blocked client"
            ) { session, _ in session.pipeline.reply { $0.integer(0) } },
        ]

    private static func writeNoTracking(_ writer: inout RESPWriter) {
        writer.map(pairs: 3)
        writer.bulk("flags")
        writer.set(count: 1)
        writer.bulk("off")
        writer.bulk("redirect")
        writer.integer(-1)
        writer.bulk("prefixes")
        writer.array(count: 0)
    }
}

/// Runs CLIENT, which names, lists and closes connections.
struct ClientCommands {
    let router: Router
    let connection: Connection
    let transaction: ClientTransaction
    let pipeline: Pipeline
    let usage: UsageRecorder

    // MARK: Names

    fileprivate func setName(_ command: ParsedCommand) {
        let name = command.bytes(2)
        guard pipeline.checkWord(name, "Client names") else { return }
        // Earlier commands must be counted under the former name.
        if !pipeline.replies.ring.isEmpty, !transaction.isPlanning {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        usage.rename(name)
        pipeline.reply { $0.ok() }
    }

    fileprivate func setLibrary(_ command: ParsedCommand) {
        let value = command.bytes(3)
        let isName = command.argument(2, is: "LIB-NAME")
        guard isName || command.argument(2, is: "LIB-VER") else {
            let option = command.text(2).prefix(32)
            return pipeline.reply(DatabaseError(.invalidRequest, "Unrecognized option '\(option)'"))
        }
        guard pipeline.checkWord(value, isName ? "lib-name" : "lib-ver") else { return }
        if isName {
            connection.profile.libraryName = value
        } else {
            connection.profile.libraryVersion = value
        }
        pipeline.reply { $0.ok() }
    }

    // MARK: Lists

    fileprivate func listClients(_ command: ParsedCommand) {
        guard let filter = readFilter(command) else { return }
        let lines = clients(filter, .viewer).map { "\($0.listEntry) \($0.totals)\n" }
        pipeline.reply { $0.bulk(lines.joined()) }
    }

    /// Parses the filter options of a command. Returns nil after an error reply.
    private func readFilter(_ command: ParsedCommand) -> ClientFilter? {
        do throws(DatabaseError) {
            return try ClientFilter(command, from: 2)
        } catch {
            pipeline.reply(error)
            return nil
        }
    }

    private func clients(_ filter: ClientFilter, _ role: OperatorRole) -> [ClientSession] {
        clients(role).filter {
            filter.includes(
                id: $0.connection.serial, user: $0.connection.userName,
                address: $0.connection.address.description,
                localAddress: $0.localAddress, age: $0.age, isSubscribed: $0.isSubscribed)
        }
    }

    /// Returns all sessions if this connection's user has `role`, and otherwise only that user's sessions.
    private func clients(_ role: OperatorRole) -> [ClientSession] {
        let isAllowed = connection.has(role)
        return router.clients.all.filter {
            isAllowed || $0.connection.userName == connection.userName
        }
    }

    // MARK: Ends

    /// Runs CLIENT KILL, with either a single address or filter options.
    fileprivate func killClients(_ command: ParsedCommand) {
        var found: [ClientSession]
        if command.count == 3 {
            let address = command.text(2)
            found = clients(.operator).filter { $0.connection.address.description == address }
            guard !found.isEmpty else {
                return pipeline.reply(DatabaseError(.invalidRequest, "No such client"))
            }
            pipeline.reply { $0.ok() }
        } else {
            guard let filter = readFilter(command) else { return }
            found = clients(filter, .operator)
            if filter.skipsAsker { found.removeAll { $0.connection === connection } }
            pipeline.reply { $0.integer(Int64(found.count)) }
        }
        for client in found {
            if client.connection === connection {
                pipeline.closeAfterReplies()
            } else {
                client.connection.transport.close()
            }
        }
    }

    // MARK: Switches

    fileprivate func chooseReplies(_ command: ParsedCommand) {
        if command.argument(2, is: "ON") {
            pipeline.setReplies(.on)
            pipeline.reply { $0.ok() }
        } else if command.argument(2, is: "OFF") {
            pipeline.setReplies(.off)
            pipeline.recorder.didReply(isError: false)
        } else if command.argument(2, is: "SKIP") {
            if pipeline.replies.delivery != .off { pipeline.setReplies(.skipNext) }
            pipeline.recorder.didReply(isError: false)
        } else {
            pipeline.reply(.syntax)
        }
    }

    fileprivate func acceptSwitch(_ command: ParsedCommand) {
        guard command.argument(2, is: "ON") || command.argument(2, is: "OFF") else {
            return pipeline.reply(.syntax)
        }
        pipeline.reply { $0.ok() }
    }

    /// Runs CLIENT TRACKING. It cannot be turned on, since the client would then serve stale values from its cache.
    fileprivate func switchTracking(_ command: ParsedCommand) {
        if command.argument(2, is: "OFF") { pipeline.reply { $0.ok() } } else { refuseTracking() }
    }

    fileprivate func refuseTracking() {
        pipeline.reply(
            DatabaseError(
                .invalidRequest, "tracking is not supported: clients are not notified of changes"))
    }
}

extension ClientSession {
    fileprivate var clientCommands: ClientCommands {
        ClientCommands(
            router: router, connection: connection, transaction: transaction, pipeline: pipeline,
            usage: usage)
    }

    /// The address that this client connected to.
    fileprivate var localAddress: String {
        (connection.transport.localAddress ?? router.host.localAddress).description
    }

    /// The age of the connection, in seconds.
    fileprivate var age: UInt64 { (router.now - connection.openedAt).count / 1_000_000_000 }

    /// This connection's line in CLIENT LIST and CLIENT INFO. It has the same fields as in Redis, since client
    /// libraries fail on unknown or missing fields.
    fileprivate var listEntry: String {
        let unread = connection.transport.pendingWriteBytes
        let subscriptions = { self.router.subscribers.count(of: self.pipeline.client, $0) }
        let fields: [(String, String)] = [
            ("id", "\(connection.serial)"), ("addr", "\(connection.address)"),
            ("laddr", localAddress), ("fd", "\(connection.transport.descriptor ?? -1)"),
            ("name", String(decoding: connection.profile.name, as: UTF8.self)), ("age", "\(age)"),
            ("idle", "\((router.now - pipeline.deadline.readAt).count / 1_000_000_000)"),
            ("flags", isSubscribed ? "P" : isBlocked ? "b" : "N"),
            ("db", "\(keyspace.database)"),
            ("sub", "\(subscriptions(.channel))"), ("psub", "\(subscriptions(.pattern))"),
            ("ssub", "\(subscriptions(.shardChannel))"),
            ("multi", "\(transaction.isOpen ? transaction.count : -1)"),
            ("qbuf", "0"), ("qbuf-free", "0"), ("argv-mem", "0"), ("multi-mem", "0"),
            ("obl", "0"), ("oll", "0"), ("omem", "\(unread)"),
            ("tot-mem", "\(unread + pipeline.collectedBytes)"), ("events", "r"),
            ("user", connection.userName),
            ("redir", "-1"), ("resp", "\(pipeline.version.rawValue)"),
            ("lib-name", String(decoding: connection.profile.libraryName, as: UTF8.self)),
            ("lib-ver", String(decoding: connection.profile.libraryVersion, as: UTF8.self)),
        ]
        return fields.map { "\($0.0)=\($0.1)" }.joined(separator: " ")
    }

    /// The traffic fields of CLIENT LIST. CLIENT INFO omits them, since some libraries fail on them.
    fileprivate var totals: String {
        "tot-net-in=\(connection.profile.receivedBytes) tot-net-out=\(connection.profile.sentBytes) tot-cmds=\(connection.profile.commandCount)"
    }
}
