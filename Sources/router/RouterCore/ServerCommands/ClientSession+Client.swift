// CLIENT: what connections tell of themselves, and how they are ended.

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
            ) { session, _ in session.reply { $0.integer(Int64(session.serial)) } },
            CommandDefinition(
                name: "client|info", arity: 2, group: .connection, access: .nothing,
                summary: "return details of this connection"
            ) { session, _ in session.reply { $0.bulk(session.listEntry + "\n") } },
            CommandDefinition(
                name: "client|list", arity: -2, group: .connection, access: .clients(.viewer),
                form: "[TYPE type] [ID id [id ...]]",
                summary: "list the client connections of this router"
            ) { $0.listClients($1) },
            CommandDefinition(
                name: "client|getname", arity: 2, group: .connection, access: .nothing,
                summary: "return the name of this connection, or nil"
            ) { session, _ in
                let name = session.profile.name
                session.reply { name.isEmpty ? $0.null() : $0.bulk(name) }
            },
            CommandDefinition(
                name: "client|setname", arity: 3, group: .connection, access: .nothing,
                form: "name",
                summary: "set the name of this connection"
            ) { $0.setName($1) },
            CommandDefinition(
                name: "client|setinfo", arity: 4, group: .connection, access: .nothing,
                form: "LIB-NAME|LIB-VER text",
                summary: "set the client library's name or version"
            ) { $0.setLibrary($1) },
            CommandDefinition(
                name: "client|kill", arity: -3, group: .connection, access: .clients(.operator),
                form: "[ID id [id ...]] [ADDR address] [LADDR address] [TYPE type] [USER user] "
                    + "[MAXAGE seconds] [SKIPME YES|NO]",
                summary: "close connections of this router; returns how many"
            ) { $0.killClients($1) },
            CommandDefinition(
                name: "client|reply", arity: 3, group: .connection, access: .nothing,
                isBarrier: true,
                form: "ON|OFF|SKIP", summary: "turn replies on or off"
            ) { $0.chooseReplies($1) },
            CommandDefinition(
                name: "client|no-evict", arity: 3, group: .connection, access: .nothing,
                form: "ON|OFF",
                summary: "accepted for Redis compatibility, but has no effect"
            ) { $0.acceptSwitch($1) },
            CommandDefinition(
                name: "client|no-touch", arity: 3, group: .connection, access: .nothing,
                form: "ON|OFF",
                summary: "accepted, but has no effect: key access times are not tracked"
            ) { $0.acceptSwitch($1) },
            CommandDefinition(
                name: "client|tracking", arity: -3, group: .connection, access: .nothing,
                form: "OFF",
                summary: "client-side caching is not supported"
            ) { $0.switchTracking($1) },
            CommandDefinition(
                name: "client|trackinginfo", arity: 2, group: .connection, access: .nothing,
                summary: "report the client-side caching state, which is always off"
            ) { session, _ in session.reply { Self.writeNoTracking(&$0) } },
            CommandDefinition(
                name: "client|caching", arity: 3, group: .connection, access: .nothing,
                form: "YES|NO",
                summary: "not supported: client-side caching is not available"
            ) { session, _ in session.refuseTracking() },
            CommandDefinition(
                name: "client|getredir", arity: 2, group: .connection, access: .nothing,
                summary: "always returns -1: client-side caching is not supported"
            ) { session, _ in session.reply { $0.integer(-1) } },
            CommandDefinition(
                name: "client|pause", arity: -3, group: .connection, access: .nothing,
                form: "milliseconds [WRITE|ALL]",
                summary: "not supported: pausing one router would not stop clients of other routers"
            ) { session, _ in
                session.reply(
                    DatabaseError(
                        .invalidRequest,
                        "CLIENT PAUSE is not supported: clients could still write through other routers"
                    ))
            },
            CommandDefinition(
                name: "client|unpause", arity: 2, group: .connection, access: .nothing,
                summary: "accepted, but has no effect: clients are never paused"
            ) { session, _ in session.reply { $0.ok() } },
            CommandDefinition(
                name: "client|unblock", arity: -3, group: .connection, access: .nothing,
                form: "id [TIMEOUT|ERROR]",
                summary: "always returns 0: there are no blocking commands to unblock"
            ) { session, _ in session.reply { $0.integer(0) } },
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

extension ClientSession {
    // MARK: Names

    fileprivate func setName(_ command: ParsedCommand) {
        let name = command.bytes(2)
        guard checkWord(name, "Client names") else { return }
        // What was asked for before is answered, and counted, under the name before.
        if !replies.ring.isEmpty, !transaction.isPlanning {
            return postpone(command, .waitingForEarlier)
        }
        rename(name)
        reply { $0.ok() }
    }

    fileprivate func setLibrary(_ command: ParsedCommand) {
        let value = command.bytes(3)
        let isName = command.argument(2, is: "LIB-NAME")
        guard isName || command.argument(2, is: "LIB-VER") else {
            let option = command.text(2).prefix(32)
            return reply(DatabaseError(.invalidRequest, "Unrecognized option '\(option)'"))
        }
        guard checkWord(value, isName ? "lib-name" : "lib-ver") else { return }
        if isName { profile.libraryName = value } else { profile.libraryVersion = value }
        reply { $0.ok() }
    }

    /// CLIENT LIST shows these between spaces. False after an error reply.
    func checkWord(_ word: Bytes, _ what: String) -> Bool {
        if word.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) { return true }
        reply(
            DatabaseError(
                .invalidRequest,
                "\(what) cannot contain spaces, newlines or special characters."))
        return false
    }

    // MARK: Lists

    fileprivate func listClients(_ command: ParsedCommand) {
        guard let filter = readFilter(command) else { return }
        let lines = clients(filter, .viewer).map { "\($0.listEntry) \($0.totals)\n" }
        reply { $0.bulk(lines.joined()) }
    }

    /// Nil after an error reply.
    private func readFilter(_ command: ParsedCommand) -> ClientFilter? {
        do throws(DatabaseError) {
            return try ClientFilter(command, from: 2)
        } catch {
            reply(error)
            return nil
        }
    }

    private func clients(_ filter: ClientFilter, _ role: OperatorRole) -> [ClientSession] {
        clients(role).filter {
            filter.includes(
                id: $0.serial, user: $0.userName, address: $0.address.description,
                localAddress: $0.localAddress, age: $0.age, isSubscribed: $0.pubSub.isSubscribed)
        }
    }

    /// Those that it may know of: without that role, those of its own user.
    private func clients(_ role: OperatorRole) -> [ClientSession] {
        let isAllowed = has(role)
        return router.clients.all.filter { isAllowed || $0.userName == userName }
    }

    /// The address that this client connected to.
    private var localAddress: String {
        (transport.localAddress ?? router.host.localAddress).description
    }

    /// In seconds.
    private var age: UInt64 { (router.now - openedAt).count / 1_000_000_000 }

    /// As CLIENT LIST shows it, with names that Redis has: libraries fail over others, and over some that are
    /// missing.
    fileprivate var listEntry: String {
        let unread = transport.pendingWriteBytes
        let fields: [(String, String)] = [
            ("id", "\(serial)"), ("addr", "\(address)"),
            ("laddr", localAddress), ("fd", "\(transport.descriptor ?? -1)"),
            ("name", String(decoding: profile.name, as: UTF8.self)), ("age", "\(age)"),
            ("idle", "\((router.now - deadline.arrivedAt).count / 1_000_000_000)"),
            ("flags", pubSub.isSubscribed ? "P" : programs.isWaitingForWrite ? "b" : "N"),
            ("db", "\(database)"),
            ("sub", "\(pubSub.count(.channel))"), ("psub", "\(pubSub.count(.pattern))"),
            ("ssub", "\(pubSub.count(.shardChannel))"),
            ("multi", "\(transaction.isOpen ? transaction.count : -1)"),
            ("qbuf", "0"), ("qbuf-free", "0"), ("argv-mem", "0"), ("multi-mem", "0"),
            ("obl", "0"), ("oll", "0"), ("omem", "\(unread)"),
            ("tot-mem", "\(unread + collectedBytes)"), ("events", "r"), ("user", userName),
            ("redir", "-1"), ("resp", "\(version.rawValue)"),
            ("lib-name", String(decoding: profile.libraryName, as: UTF8.self)),
            ("lib-ver", String(decoding: profile.libraryVersion, as: UTF8.self)),
        ]
        return fields.map { "\($0.0)=\($0.1)" }.joined(separator: " ")
    }

    /// Not in CLIENT INFO, over which libraries fail that do not know them.
    private var totals: String {
        "tot-net-in=\(profile.receivedBytes) tot-net-out=\(profile.sentBytes) tot-cmds=\(profile.commandCount)"
    }

    // MARK: Ends

    /// CLIENT KILL address, or with options.
    fileprivate func killClients(_ command: ParsedCommand) {
        var found: [ClientSession]
        if command.count == 3 {
            let address = command.text(2)
            found = clients(.operator).filter { $0.address.description == address }
            guard !found.isEmpty else {
                return reply(DatabaseError(.invalidRequest, "No such client"))
            }
            reply { $0.ok() }
        } else {
            guard let filter = readFilter(command) else { return }
            found = clients(filter, .operator)
            if filter.skipsAsker { found.removeAll { $0 === self } }
            reply { $0.integer(Int64(found.count)) }
        }
        for client in found {
            if client === self { closeAfterReplies() } else { client.transport.close() }
        }
    }

    // MARK: Switches

    fileprivate func chooseReplies(_ command: ParsedCommand) {
        if command.argument(2, is: "ON") {
            setReplies(.on)
            reply { $0.ok() }
        } else if command.argument(2, is: "OFF") {
            setReplies(.off)
            recorder.didReply(isError: false)
        } else if command.argument(2, is: "SKIP") {
            if replies.delivery != .off { setReplies(.skipNext) }
            recorder.didReply(isError: false)
        } else {
            refuseSyntax()
        }
    }

    fileprivate func acceptSwitch(_ command: ParsedCommand) {
        guard command.argument(2, is: "ON") || command.argument(2, is: "OFF") else {
            return refuseSyntax()
        }
        reply { $0.ok() }
    }

    /// Who were told that it is on would go on reading what others have changed.
    fileprivate func switchTracking(_ command: ParsedCommand) {
        if command.argument(2, is: "OFF") { reply { $0.ok() } } else { refuseTracking() }
    }

    fileprivate func refuseTracking() {
        reply(
            DatabaseError(
                .invalidRequest, "tracking is not supported: clients are not notified of changes"))
    }
}
