// Looks a command up, checks it, and hands its operation to an executor.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

struct CommandDispatcher: SessionComponent {
    let session: ClientSession

    /// Whether the command could overtake an earlier one that may be sent again.
    func mustWait(_ command: ParsedCommand) -> Bool {
        replay.blocks(command) || multiKey.blocks(command) || programs.blocks(command)
    }

    func execute(_ command: ParsedCommand) {
        if isQueueing { return session.queue(command) }
        if let id = resolve(command) { run(command, id) }
    }

    /// Checks the name, the arity and the permissions. Nil after an error reply.
    func resolve(_ command: ParsedCommand) -> CommandID? {
        let id = CommandTable.find(command)
        recorder.begin(id)
        guard let id else {
            refuseUnknown(command)
            return nil
        }
        guard id.definition.spec.accepts(command.count) else {
            session.reply(arityError(command, id))
            return nil
        }
        if pubSub.isRestricted, !pubSub.admits(id) { return nil }
        if id.definition.spec.isOpen { return id }
        guard session.isFree || session.account != nil else {
            session.refuseStranger()
            return nil
        }
        session.authentication.noteRequest()
        return session.checkPermissions(command, id) ? id : nil
    }

    func run(_ command: ParsedCommand, _ id: CommandID) {
        recorder.admit()
        session.profile.tableProbe.observe(id)
        guard !id.definition.spec.needsLoggedUpdates || router.hasPlainKeys else {
            return refuseLevel(command)
        }
        let isEvaluated = evaluation.takes(command, id)
        if !isEvaluated, isBarrier(command, id) {
            guard !session.transaction.isPlanning else {
                return replay.runAfterTransaction(command, id)
            }
            if !replies.ring.isEmpty, replay.slot == nil {
                return session.postpone(command, .waitingForEarlier)
            }
        }
        guard session.database.hasTables || databases.admitsKeys(of: command, id) else { return }
        guard let id = variant(of: id, command) else { return }
        do throws(DatabaseError) {
            if id.traits.usesRecords, namesReservedKey(command, id) { throw .reservedKey }
            switch id.definition.body {
            case .session(let run) where !isEvaluated: run(session, command)
            case .store(let operation) where !isEvaluated: try perform(operation, command, id)
            default: try programs.take(command, id)
            }
        } catch {
            session.reply(error)
        }
    }

    /// The leader checks the keys of the commands that it evaluates.
    private func namesReservedKey(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        guard id.traits.handler != .program,
            let positions = id.definition.spec.keyPositions(in: command.count)
        else { return false }
        return positions.contains { ReservedKey.isReserved(command[$0]) }
    }

    /// A scan of an inline hash is a single operation, and need not run alone.
    func isBarrier(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.definition.spec.isBarrier
            && !(id.traits.scansHash && router.hasPlainKeys && !isTable(command[1]))
    }

    /// Executors throw only before they open a slot.
    private func perform(_ operation: StoreOperation, _ command: ParsedCommand, _ id: CommandID)
        throws(DatabaseError)
    {
        let target = id.traits.target
        switch operation {
        case .get(_, let parse):
            switch target {
            case .keys: try keys.get(parse(command), command, id)
            case .fields: try hashes.get(parse(command), command, id)
            case .records: try records.get(parse(command), command, id)
            }
        case .scan(let parse):
            switch target {
            case .keys: try keys.scan(parse, command, id)
            case .fields, .records: try hashes.scan(parse(command), command, id)
            }
        case .put(let ifAbsent, let parse):
            switch target {
            case .keys where ifAbsent: try exchange.putIfAbsent(parse(command), command, id)
            case .keys: try keys.put(parse(command), command, id)
            case .fields: try hashes.put(parse(command), ifAbsent: ifAbsent, command, id)
            case .records: try records.put(parse(command).options, command, id)
            }
        case .delete(let parse):
            switch target {
            case .keys: try keys.delete(parse(command), command, id)
            case .fields: try hashes.delete(parse(command), command, id)
            case .records: try records.delete(parse(command).options, command, id)
            }
        case .update(_, let parse):
            switch target {
            case .keys: try keys.update(parse(command), command, id)
            case .fields, .records: try hashes.update(parse(command), command, id)
            }
        case .copy(let parse): try exchange.copy(parse(command), command, id)
        }
    }

    /// The command itself, unless the arguments select a variant. Nil after an error reply.
    private func variant(of id: CommandID, _ command: ParsedCommand) -> CommandID? {
        for (index, rawValue) in id.definition.variantIDs.enumerated()
        where id.definition.variants[index].applies(command) {
            let variant = CommandID(rawValue: rawValue)
            let more = variant.spec.rights(onName: 0).subtracting(
                id.definition.spec.rights(onName: 0))
            return more.isEmpty
                || session.checkPermissions(more, on: command[id.definition.spec.keyPosition])
                ? variant : nil
        }
        return id
    }

    private var isQueueing: Bool { session.transaction.isOpen && !session.transaction.isPlanning }

    // MARK: Errors

    /// As in earlier releases, a usage text is shown only outside MULTI, to users who may read and write the table.
    private func arityError(_ command: ParsedCommand, _ id: CommandID) -> DatabaseError {
        guard let error = id.definition.usageError, !isQueueing,
            session.isFree
                || command.count > 1
                    && session.account?.rights.cover([.read, .write], on: command[1]) == true
        else { return .wrongArity(id.definition.spec.name) }
        return error
    }

    func refuseLevel(_ command: ParsedCommand) {
        guard router.knowsLevel || session.isMapConfirmed else {
            return session.confirmMap(command)
        }
        session.reply(.needsFormatVersion2)
    }

    private func refuseUnknown(_ command: ParsedCommand) {
        // A web page or a webhook can send HTTP to this port, and each line of its body would run as a command.
        if command.argument(0, is: "POST") || command.argument(0, is: "HOST:") {
            router.host.log(.httpRequest(session.address))
            return session.disconnect()
        }
        let name = String(command.text(0).prefix(64))
        session.reply(
            DatabaseError(
                .invalidRequest, "unknown command '\(name)'; \(MissingCommand.advice(for: name))"))
    }
}
