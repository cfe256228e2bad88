// Commands over all names, and records at random. They run alone on their connection, as lists do.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import ValueCore

extension CommandTable {
    static let searchCommands: [CommandSpec] = [
        .init(
            id: .scan, name: "scan", arity: -2, group: .generic, access: .allNames, isBarrier: true,
            form: "cursor [MATCH pattern] [COUNT n] [TYPE type]",
            summary: "iterate over key and table names; returns one page and the next cursor"
        ) { $0.search($1, .scan) },
        .init(
            id: .keys, name: "keys", arity: 2, group: .generic, access: .allNames, isBarrier: true,
            form: "pattern",
            summary: "list the names of keys and tables that match a pattern"
        ) { $0.search($1, .keys) },
        .init(
            id: .dbsize, name: "dbsize", arity: 1, group: .server, access: .allNames,
            isBarrier: true,
            summary: "return the number of keys and tables (counted by scanning them)"
        ) { $0.search($1, .dbsize) },
        .init(
            id: .randomkey, name: "randomkey", arity: 1, group: .generic, access: .allNames,
            isBarrier: true,
            summary: "return a random key or table name, or nil"
        ) { $0.search($1, .randomkey) },
        .init(
            id: .hrandfield, name: "hrandfield", arity: -2, group: .hash, access: .names(.read),
            keyPosition: 1,
            isBarrier: true, form: "table [count [WITHVALUES]]",
            summary: "return random keys of a table; a negative count allows repeats"
        ) { $0.chooseFields($1) },
    ]
}

extension ClientSession {
    fileprivate func search(_ command: ParsedCommand, _ id: CommandID) {
        guard checkSizes(command) else { return }
        // Without a table of names there are tables only; this router's map may be behind.
        guard isMapConfirmed || router.core.map.route(ofName: Self.nothing) != nil else {
            return confirmMap(command)
        }
        let beginning = readableBeginning
        switch id {
        case .scan:
            guard let options = readScan(command, from: 1) else { return }
            begin(id, options)
        case .keys:
            guard let pattern = readPattern(command.bytes(1)) else { return }
            let names = KeySearch(pattern, within: beginning)
            begin(id, names.query) { $0.names = names }
        case .dbsize where isFree: begin(id, countQuery(of: ClusterMap.namesTable))
        case .dbsize:
            let names = KeySearch(
                GlobPattern(Bytes("*".utf8)), within: beginning, isCountOnly: true)
            begin(id, names.query) { $0.names = names }
        default:
            let table = ClusterMap.namesTable.withUnsafeBytes { router.core.map.table(named: $0) }
            let sample = RecordSample(
                1, of: ClusterMap.namesTable, table, hasValues: false,
                limit: Self.wholeTableRecordsMax, within: beginning, &router.generator)
            begin(id, sample.query) { $0.choice = sample }
        }
    }

    /// Nil after an error reply.
    func readPattern(_ bytes: Bytes) -> GlobPattern? {
        do throws(DatabaseError) {
            return try GlobPattern(validating: bytes)
        } catch {
            reply(error)
            return nil
        }
    }

    /// What all names begin with that its user may read.
    var readableBeginning: Bytes {
        isFree ? [] : account?.rights.commonBeginning(of: .read) ?? []
    }

    fileprivate func chooseFields(_ command: ParsedCommand) {
        var count: Int64 = 1
        if command.count > 2 {
            guard let wanted = Int64(canonical: command[2]) else {
                return reply(
                    DatabaseError(
                        .invalidRequest, "value is not an integer or out of range"))
            }
            count = wanted
        }
        guard command.count <= 3 || command.count == 4 && command.argument(3, is: "WITHVALUES")
        else { return refuseSyntax() }
        guard count >= -Int64(Self.wholeTableRecordsMax) else {
            return reply(
                DatabaseError(
                    .tooLarge,
                    "count too large: at most \(Self.wholeTableRecordsMax) keys are returned at once"
                ))
        }
        let name = command[1]
        let table = router.core.map.clientTable(named: name)
        guard table != nil else { return readHash(command, .hrandfield) }
        let sample = RecordSample(
            Int(clamping: count), of: Bytes(name), table, hasValues: command.count == 4,
            limit: Self.wholeTableRecordsMax, &router.generator)
        let answersArray = command.count > 2
        begin(.hrandfield, sample.query) {
            $0.choice = sample
            $0.answersArray = answersArray
        }
    }
}
