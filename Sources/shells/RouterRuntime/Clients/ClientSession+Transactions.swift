// MULTI, EXEC and related commands.
//
// Commands after MULTI are queued verbatim. EXEC runs them as usual, but collects their operations
// in a `TransactionPlan` and sends them as one. Each command has its own slot and reply, after
// EXEC's array header. If one cannot be planned yet, for example because a table must be created,
// planning is undone and EXEC is retried.

import EventLoop
import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    static let transactionCommands: [CommandSpec] = [
        .init(
            id: .multi, name: "multi", arity: 1, group: .transactions, access: .nothing,
            summary: "start a transaction: queue commands until EXEC"
        ) { session, _ in
            session.transaction = QueuedTransaction()
            session.reply { $0.ok() }
        },
        .init(
            id: .exec, name: "exec", arity: 1, group: .transactions, access: .nothing,
            isBarrier: true,
            summary: "run the queued commands atomically"
        ) { $0.executeTransaction($1) },
        .init(
            id: .discard, name: "discard", arity: 1, group: .transactions, access: .nothing,
            summary: "discard the queued commands"
        ) { session, _ in
            guard session.transaction != nil else {
                return session.reply(DatabaseError(.invalidRequest, "DISCARD without MULTI"))
            }
            session.forgetTransaction()
            session.reply { $0.ok() }
        },
        .init(
            id: .watch, name: "watch", arity: -2, group: .transactions, access: .names(.read),
            keyPosition: 1,
            lastKeyPosition: -1, isOfSecondLevel: true, isBarrier: true, form: "key [key ...]",
            summary: "abort the next EXEC if one of the keys changes"
        ) { $0.watch($1) },
        .init(
            name: "unwatch", arity: 1, group: .transactions, access: .nothing,
            summary: "stop watching all keys"
        ) { session, _ in
            // Within a transaction EXEC does it.
            if session.transaction == nil { session.forgetTransaction() }
            session.reply { $0.ok() }
        },
    ]
}

/// The commands between MULTI and EXEC.
struct QueuedTransaction {
    /// One after the other, as they came.
    private(set) var commands: Bytes = []
    private(set) var count = 0
    /// One was refused, so EXEC is too.
    private(set) var isRefused = false
    var tables = TableRequests()
    var charges = TransactionCharges()

    /// False when there is no room.
    mutating func append(_ command: ParsedCommand) -> Bool {
        guard count < Limits.atomicOperationsMax,
            commands.count + command.byteCount <= Limits.atomicBytesMax
        else { return false }
        count += 1
        command.encode(into: &commands)
        return true
    }

    mutating func refuse() {
        isRefused = true
        commands = []
    }
}

/// What EXEC has asked controllers about its names. It plans all commands again after each answer, so an answer must
/// apply to its own name only, and outlast the next request.
struct TableRequests {
    private static let attemptsMax = 4

    private var attempts: [Bytes: Int] = [:]
    private var hashes: Set<Bytes> = []
    private var conversions: Set<Bytes> = []
    private var pending: Bytes?

    func isHash(_ name: Bytes) -> Bool { hashes.contains(name) }

    /// False after too many requests for that name.
    mutating func beginRequest(for name: Bytes) -> Bool {
        pending = name
        attempts[name, default: 0] += 1
        return attempts[name]! <= Self.attemptsMax
    }

    mutating func cancelRequest() {
        if let name = pending.take() { attempts[name]! -= 1 }
    }

    mutating func endRequest(foundHash: Bool) {
        guard let name = pending.take() else { return }
        if foundHash { hashes.insert(name) } else { hashes.remove(name) }
    }

    /// True once per name, for a conversion that is allowed to fail.
    mutating func tryConversion(of name: Bytes) -> Bool { conversions.insert(name).inserted }
}

/// A key that WATCH named.
struct WatchedKey {
    /// No record has this sequencer.
    static let neverMatches = Sequencer(time: .max, counter: 0, node: .none)

    var name: Bytes
    /// What the node answered: for a missing key `.zero` or a token.
    var sequencer = Sequencer.zero
}

extension ParsedCommand {
    func encode(into bytes: inout Bytes) {
        CommandEncoder.appendHeader(count, to: &bytes)
        for place in 0..<count { CommandEncoder.append(argument: self[place], to: &bytes) }
    }
}

extension ClientSession {
    // MARK: Queueing

    /// Takes a command behind MULTI.
    func queue(_ command: ParsedCommand) {
        guard let spec = findSpec(command) else {
            transaction!.refuse()
            return
        }
        func refuse(_ error: DatabaseError) {
            transaction!.refuse()
            reply(error)
        }
        switch spec.id {
        case .exec, .discard, .quit, .reset: carryOut(command, spec)
        case .multi: reply(DatabaseError(.invalidRequest, "MULTI calls can not be nested"))
        case .watch: reply(DatabaseError(.invalidRequest, "WATCH inside MULTI is not allowed"))
        // Until the level is known, what depends on it is queued: EXEC waits for it.
        case _
        where spec.isBarrier && !readsInlineHash(command, spec)
            && (router.knowsLevel || !spec.id.readsWholeHash):
            refuse(Self.isRefusedWithin(spec))
        case .del where command.names.contains { isTable(command[$0]) }: refuse(Self.keepsTables)
        // MULTI was taken all the same: a library that sees it refused may go on with what it wants done at once.
        case _ where router.knowsLevel && !router.hasPlainKeys: refuse(Self.needsSecondLevel)
        default:
            guard transaction!.isRefused || transaction!.append(command) else {
                return refuse(Self.tooMuchAtOnce)
            }
            reply { $0.simple("QUEUED") }
        }
    }

    static func isRefusedWithin(_ spec: CommandSpec) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(spec.name.uppercased()) is not allowed within a transaction: send it before"
                + " MULTI or after EXEC")
    }

    static let lacksTableOfNames = DatabaseError(
        .unavailable,
        "string keys are not available yet: their internal table is not in the cluster map; nothing was applied"
    )

    static let keepsTables = DatabaseError(
        .refused,
        "a table cannot be dropped within a transaction: send DEL before MULTI or after EXEC")

    private static let tooMuchAtOnce = DatabaseError(
        .tooLarge,
        "transaction too large: a transaction has at most \(Limits.atomicOperationsMax)"
            + " requests and \(Limits.atomicBytesMax >> 20) MiB: send less at once, or without MULTI"
            + " (redis-py: pipeline(transaction=False))")

    func forgetTransaction() {
        transaction = nil
        watched = []
        failedWatches = FailedWatches()
    }

    // MARK: Watching

    fileprivate func watch(_ command: ParsedCommand) {
        let names = command.names
        // More would be refused with EXEC, and is not to be kept until then.
        let byteCount = watched.reduce(command.byteCount) { $0 + $1.name.count }
        guard watched.count + names.count <= Limits.atomicOperationsMax,
            byteCount <= Limits.atomicBytesMax
        else { return reply(Self.tooMuchAtOnce) }
        guard checkSizes(command) else { return }
        guard router.core.map.route(ofName: command[1]) != nil else { return createNames(command) }
        mode = .working
        let slot = openSlot(.watch, parts: names.count)
        let start = watched.count
        ring[slot].tally = UInt32(start)
        watched += names.map { WatchedKey(name: command.bytes($0)) }
        for (part, place) in names.enumerated() {
            look(
                at: command[place], [.withoutValue, .watches],
                Destination(client, slot, UInt32(start + part)))
        }
    }

    /// After an error, all keys of the WATCH are left to `failedWatches`.
    func watchDidEnd(_ slot: ReplyRing.Slot, _ error: DatabaseError?) {
        guard error == nil else { return watched.removeSubrange(Int(slot.tally)...) }
        for key in watched[Int(slot.tally)...] { failedWatches.confirm(key.name) }
    }

    // MARK: Waiting for tables

    /// Whether the command's name, which is no table, is known to be an inline hash.
    func isKnownHash(_ command: ParsedCommand) -> Bool {
        collecting == nil ? isHashFound : transaction!.tables.isHash(command.bytes(1))
    }

    /// Waits until the command's name is a table, which is created or converted from an inline
    /// hash.
    func awaitOwnTable(_ command: ParsedCommand) {
        let name = command.bytes(1)
        guard collecting == nil || transaction!.tables.beginRequest(for: name) else {
            return endTransaction(
                DatabaseError(.unavailable, "a table could not be created; nothing was applied"))
        }
        awaitTable(command, name, isHash: isKnownHash(command))
        // It was refused at once, and planning goes on.
        if collecting != nil { transaction!.tables.cancelRequest() }
    }

    // MARK: Carrying out

    fileprivate func executeTransaction(_ command: ParsedCommand) {
        guard let queued = transaction else {
            return reply(DatabaseError(.invalidRequest, "EXEC without MULTI"))
        }
        guard !queued.isRefused else {
            forgetTransaction()
            return reply {
                $0.error("EXECABORT", "Transaction discarded because of previous errors.")
            }
        }
        guard router.hasPlainKeys || queued.count == 0 else {
            refuseLevel(command)
            if mode != .waitingForTable { forgetTransaction() }
            return
        }
        guard !failedWatches.abortsTransaction else {
            forgetTransaction()
            router.statistics.count(.other, CommandResult(.conditionFailed))
            return reply { $0.nullArray() }
        }
        transaction!.tables.endRequest(foundHash: isHashFound)
        var plan = TransactionPlan()
        for watched in watched {
            let route = watched.name.withUnsafeBytes { router.core.map.route(ofName: $0) }
            guard let route else {
                // The router has asked for the whole map again.
                forgetTransaction()
                return reply(Self.lacksTableOfNames)
            }
            watched.name.withUnsafeBytes { plan.watch($0, at: route, watched.sequencer) }
        }
        postpone(command, .working)
        let slot = openSlot(.exec)
        collecting = plan
        transaction!.charges.beginPlan()
        do throws(DatabaseError) {
            try queued.commands.withRawBytes { (bytes) throws(DatabaseError) in
                var reader = CommandReader()
                try reader.receive(bytes) { command in
                    if case .command(let command) = command { execute(command) }
                    return collecting != nil
                }
            }
        } catch {
            return endTransaction(error)
        }
        // Else a command waits for a table.
        guard let plan = collecting else { return }
        collecting = nil
        gathered = plan.destinations
        guard plan.route != nil else { return transactionDidEnd([]) }
        if plan.obstacle == nil {
            for (charge, table) in transaction!.charges.takeRequests() {
                chargeQuotas(charge, table: table)
            }
        }
        submit(plan, Destination(client, slot, 0))
    }

    /// Sends what is to take effect at once, or answers why not.
    func submit(_ plan: TransactionPlan, _ destination: Destination) {
        switch plan.obstacle {
        case .tooLarge: return answer(destination, Self.tooMuchAtOnce)
        case .apart(let first, let second):
            return answer(
                destination,
                DatabaseError(
                    .refused,
                    "\(describe(first)) and \(describe(second)) are in different groups, and a"
                        + " transaction cannot span groups. Keys with the same prefix up to the first"
                        + " } stay together, as {cart:7}:a and {cart:7}:b; or send the commands"
                        + " without MULTI (redis-py: pipeline(transaction=False))"))
        case .leaderless(let place):
            return answer(
                destination,
                Self.needsLeader("a transaction with \(describe(place))"))
        case nil: break
        }
        plan.encode().withUnsafeBytes {
            submit(.transact, [], nil, plan.route!, Self.nothing, $0, destination)
        }
    }

    private func describe(_ place: TransactionPlan.Place) -> String {
        let key = "'\(String(decoding: place.key.prefix(64), as: UTF8.self))'"
        guard let table = router.core.map.tables[place.table]?.name,
            Bytes(table.utf8) != ClusterMap.namesTable
        else { return key }
        return "\(key) of table \(table)"
    }

    func transactionDidEnd(_ answer: OperationAnswer) {
        switch answer.error {
        case nil: break
        case .staleEpoch: return startOver()
        case .isTable: return awaitTableOfHash(answer.databaseError?.table ?? .none)
        case .conditionFailed:
            // Another client was faster with what WATCH named.
            return endTransaction(nil)
        default: return endTransaction(answer.databaseError)
        }
        do throws(DatabaseError) {
            let parts = try answer.parts()
            guard parts.count == gathered.count else {
                throw DatabaseError(
                    .malformed,
                    "protocol error: received \(parts.count) responses to \(gathered.count) requests"
                )
            }
            transactionDidEnd(parts)
        } catch {
            endTransaction(error)
        }
    }

    /// Nothing was done, since an inline hash is becoming `table`: has EXEC start over when the map
    /// may have it.
    private func awaitTableOfHash(_ table: TableID) {
        router.loop.schedule(after: Self.tablePatience) { [weak self] in
            guard let self, mode == .working, transaction != nil else { return }
            if isAppearing(table), lateAnswer(since: openedAt) == nil {
                awaitTableOfHash(table)
            } else {
                startOver()
            }
        }
    }

    private func transactionDidEnd(_ answers: [OperationAnswer]) {
        let (slot, count, destinations) = (ring.head, transaction!.count, gathered)
        let responses = transaction!.charges.responses(sizes: answers.lazy.map { $0.payload.count })
        for (charge, table) in responses { chargeQuotas(charge, table: table) }
        forgetTransaction()
        gathered = []
        self.count(.other, nil, slot: slot)
        finish(slot) { $0.array(count: count) }
        for (destination, answer) in zip(destinations, answers) { self.answer(destination, answer) }
    }

    /// Nothing was done, or nobody knows; nil: since a watched key has changed.
    func endTransaction(_ error: DatabaseError?) {
        count(.other, error?.code ?? .conditionFailed, slot: ring.head)
        forgetTransaction()
        takeBack()
        reply { writer in
            if let error { writer.error(error) } else { writer.nullArray() }
        }
        maybeResume()
    }
}
