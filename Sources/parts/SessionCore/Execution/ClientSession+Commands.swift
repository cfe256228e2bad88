// From a parsed command to the code that carries it out, and the refusals that commands share.

import KVBase
import RESP
import RouterCore
import ShardCore

extension ClientSession {
    func execute(_ command: ParsedCommand) {
        if transaction.isOpen, !transaction.isPlanning { return queue(command) }
        // The commands of the data path first, without a look-up.
        if isFree || mayReadAndWrite(command) {
            if command.argument(0, is: "HSET") { return set(command, .hset) }
            if command.argument(0, is: "HGET") { return get(command, .hget) }
            if command.argument(0, is: "KV.PUT") { return kvPut(command) }
            if command.argument(0, is: "KV.GET") { return kvGet(command) }
            if command.argument(0, is: "HDEL") { return delete(command) }
            if command.argument(0, is: "HEXISTS") { return get(command, .hexists) }
            if command.argument(0, is: "KV.DEL") { return kvDel(command) }
            if router.hasPlainKeys {
                if command.argument(0, is: "GET") { return get(command) }
                if command.argument(0, is: "SET") { return set(command) }
                if command.argument(0, is: "INCR") { return increment(command) }
            }
        }
        if let spec = findSpec(command) { carryOut(command, spec) }
    }

    /// What the table says of a command; nil after an error reply.
    func findSpec(_ command: ParsedCommand) -> CommandSpec? {
        guard let spec = CommandTable.find(command) else {
            refuseUnknown(command)
            return nil
        }
        guard spec.accepts(command.count) else {
            refuseArity(spec.name)
            return nil
        }
        if spec.isOpen { return spec }
        guard account != nil else {
            refuseStranger()
            return nil
        }
        authentication.noteRequest()
        return checkPermissions(command, spec) ? spec : nil
    }

    func carryOut(_ command: ParsedCommand, _ spec: CommandSpec) {
        guard router.hasPlainKeys || !spec.isOfSecondLevel else { return refuseLevel(command) }
        if spec.isBarrier, !readsInlineHash(command, spec) {
            guard !transaction.isPlanning else { return readBehindTransaction(command, spec) }
            if !ring.isEmpty, reopened == nil { return postpone(command, .waitingForEarlier) }
        }
        if let run = spec.run { return run(self, command) }
        switch spec.id {
        case .hset, .hmset: set(command, spec.id)
        case .hsetnx: setIfAbsent(command)
        case .hget, .hexists, .hstrlen: get(command, spec.id)
        case .hmget: getMany(command)
        case .hdel: delete(command)
        case .kvPut: kvPut(command)
        case .kvGet: kvGet(command)
        case .kvDel: kvDel(command)
        default: list(command, spec.id)
        }
    }

    // MARK: Checks

    func checkSizes(
        key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer
    ) -> Bool {
        if key.count <= Limits.keyBytesMax, value.count <= Limits.valueBytesMax { return true }
        reply(
            DatabaseError(
                .tooLarge,
                "record too large: key of \(key.count) and value of \(value.count) bytes; each"
                    + " may have at most \(Limits.valueBytesMax) bytes"))
        return false
    }

    /// The same for all arguments: keys and values have one bound.
    func checkSizes(_ command: ParsedCommand) -> Bool {
        for place in 1..<command.count where command[place].count > Limits.valueBytesMax {
            reply(
                DatabaseError(
                    .tooLarge,
                    "argument too large: a key or value of \(command[place].count) bytes; each"
                        + " may have at most \(Limits.valueBytesMax) bytes"))
            return false
        }
        return true
    }

    /// False after an error reply.
    func checkTableName(_ name: UnsafeRawBufferPointer) -> Bool {
        guard !Limits.isValidTableName(name) else { return true }
        reply(
            DatabaseError(
                .invalidRequest,
                "invalid table name: 1 to \(Limits.tableNameBytesMax) printable ASCII characters "
                    + "without space, not starting with _"))
        return false
    }

    // MARK: Refusals

    func refuseArity(_ name: String) {
        reply(
            DatabaseError(.invalidRequest, "wrong number of arguments for '\(name)' command"))
    }

    func refuseSyntax() { reply(DatabaseError(.invalidRequest, "syntax error")) }

    func refuseTooMany(_ fields: Int) {
        reply(
            DatabaseError(
                .tooLarge,
                "too many fields: \(fields) given, but one command can have at most \(Limits.commandFieldsMax)"
            ))
    }

    func refuseSequencer() {
        reply(
            DatabaseError(
                .invalidRequest,
                "invalid sequencer: use one returned by KV.PUT or KV.GET (time-counter-node in hexadecimal)"
            ))
    }

    static let needsSecondLevel = DatabaseError(
        .unavailable,
        "string keys, counters, TTLs and transactions require cluster format version 2: see"
            + " kvctl upgrade status")

    func refuseLevel(_ command: ParsedCommand) {
        guard router.knowsLevel || isMapConfirmed else { return confirmMap(command) }
        reply(Self.needsSecondLevel)
    }

    private func refuseUnknown(_ command: ParsedCommand) {
        // A web page or a webhook can send HTTP to this port, and each line of its body would run as a command.
        if command.argument(0, is: "POST") || command.argument(0, is: "HOST:") {
            router.host.log(.httpRequest(address))
            return disconnect()
        }
        let name = String(command.text(0).prefix(64))
        reply(
            DatabaseError(
                .invalidRequest, "unknown command '\(name)'; \(MissingCommand.advice(for: name))"))
    }
}
