import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

/// Evaluates KEYS, SCAN and DBSIZE in a script or transaction. Replies and cursors are those that a router gives.
public struct KeyListing {
    private static let commands = DataCommand.topLevel.filter { handles($0.spec) }
    private static let names: [StaticString] = ["KEYS", "SCAN", "DBSIZE"]
    /// The bytes of memory charged for each key that SCAN collects, in addition to the key's length.
    private static let recordOverheadBytes = 128

    /// Returns the error for KEYS, SCAN or DBSIZE in a script or transaction of a database with more than one shard.
    public static func needsOneShard(_ spec: CommandSpec, isSharded: Bool) -> DatabaseError {
        DatabaseError(
            .refused,
            "\(spec.name.uppercased()) is not allowed within a script or transaction"
                + (isSharded ? " of a sharded database" : " while the table _keys is split")
                + ", because those run on one shard: send it as a command of its own")
    }

    public static func handles(_ spec: CommandSpec) -> Bool {
        spec.access == .allNames && names.contains { $0.description.lowercased() == spec.name }
    }

    /// Returns the definition of KEYS, SCAN or DBSIZE; nil for any other command.
    static func find(_ command: ParsedCommand) -> DataCommand? {
        guard let name = names.first(where: { command.argument(0, is: $0) }) else { return nil }
        return commands.first { $0.spec.name == name.description.lowercased() }
    }

    private let host: any ProgramHost
    /// The user's permissions, which filter the listed keys; nil if the user may read all keys.
    private let permissions: CompiledPermissions?
    private var walk: KeyWalk

    init(_ host: any ProgramHost, _ workspace: Workspace, permissions: CompiledPermissions?) {
        self.host = host
        self.permissions = permissions
        walk = KeyWalk(host, workspace)
    }

    /// Writes the reply to a command that `find` has accepted. After a throw, the caller discards the reply.
    mutating func run(_ definition: DataCommand, _ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        guard definition.spec.accepts(command.count), case .scan(let parse) = definition.operation
        else { throw .wrongArity(definition.spec.name) }
        guard host.partitioning == .range, host.allowsPages else {
            throw Self.needsOneShard(definition.spec, isSharded: host.partitioning != .range)
        }
        let request = try parse(command)
        switch request.selection {
        case .count:
            var count = 0
            try forEachReadable(withPrefix: []) { _ in count += 1 }
            request.reply.header(ScanSummary(count: count), &evaluation.reply)
        case .matching(let pattern): try list(pattern, as: request.reply, evaluation)
        case .page(let cursor, let options):
            let (records, next) = try page(at: cursor, options)
            request.reply.write(records, cursor: next, into: &evaluation.reply)
        case .all, .range, .sample: throw .notEvaluated(definition)
        }
        try evaluation.checkReplySize()
    }

    private mutating func list(
        _ pattern: GlobPattern, as format: ScanReply, _ evaluation: Evaluation
    )
        throws(DatabaseError)
    {
        var count = 0
        try forEachReadable(withPrefix: pattern.prefix) { (key) throws(DatabaseError) in
            guard pattern.matches(key) else { return }
            count += 1
            format.write(entry: Self.record(key), into: &evaluation.reply)
            try evaluation.checkReplySize()
        }
        // The header needs the count, so it is put in front afterwards.
        let entries = evaluation.reply.take()
        format.header(ScanSummary(count: count), &evaluation.reply)
        entries.withUnsafeBytes { evaluation.reply.append(encoded: $0) }
    }

    private mutating func forEachReadable(
        withPrefix prefix: ArraySlice<UInt8>, _ body: (Bytes) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        let permissions = permissions
        try walk.forEach(in: readableRange(withPrefix: prefix)) { (key, _) throws(DatabaseError) in
            if permissions?.cover(.read, on: key) != false { try body(key) }
            return true
        }
    }

    /// A range that holds all keys with this prefix that the user may read.
    private func readableRange(withPrefix prefix: ArraySlice<UInt8>) -> KeyRange {
        func range(_ prefix: ArraySlice<UInt8>) -> KeyRange {
            KeyRange(start: Bytes(prefix), end: ScanPage.successor(prefix))
        }
        guard let permissions else { return range(prefix) }
        guard let readable = permissions.commonBeginning(of: .read) else {
            return KeyRange(start: [], end: [])
        }
        return range(prefix).intersection(range(readable[...]))
    }

    // MARK: SCAN

    private mutating func page(at cursor: UInt64, _ options: ScanOptions) throws(DatabaseError)
        -> (records: [ListedRecord], cursor: UInt64)
    {
        guard
            var page = ScanPage(
                table: [], cursor: cursor, count: options.count, cursors: nil,
                formatVersion: host.formatVersion)
        else { throw .invalidCursor }
        let range = readableRange(withPrefix: options.prefix)
        while true {
            switch page.next() {
            case .ask(let query) where query.isKeyOnly:
                page.receive(
                    try firstKey(from: query.from).map { [Self.record($0)] } ?? [], hasMore: true)
            case .ask(let query):
                let (records, hasMore) = try read(query, within: range)
                for record in records where permissions?.cover(.read, on: record.key) != false {
                    try host.budget.reserve(record.key.count + Self.recordOverheadBytes)
                }
                if let permissions {
                    page.receive(
                        records, hasMore: hasMore, prefixes: permissions.prefixes(of: .read)
                    ) {
                        permissions.cover(.read, on: $0)
                    }
                } else {
                    page.receive(records, hasMore: hasMore)
                }
            case .answer(let records, let next):
                let matches = records.filter {
                    options.matches($0.key)
                        && options.matchesType(ValueKind(rawValue: $0.value[0])!)
                }
                return (matches, next)
            }
        }
    }

    /// Returns the first readable key at or after `start`, to complete the key prefix that a SCAN cursor holds; nil if there is
    /// none.
    ///
    /// Keys that the program has deleted count too, which is safe because a cursor is valid for any subset of the keys
    /// that it was made from. A script that deletes each page would otherwise skip over all of them again for every
    /// cursor.
    private mutating func firstKey(from start: Bytes) throws(DatabaseError) -> Bytes? {
        var first: Bytes?
        let permissions = permissions
        let range = readableRange(withPrefix: []).intersection(KeyRange(start: start, end: nil))
        try walk.forEach(in: range, expected: 1, includingDeleted: true) { key, _ in
            guard permissions?.cover(.read, on: key) != false else { return true }
            first = key
            return false
        }
        return first
    }

    /// Returns the keys in `range` for one page of SCAN, and whether more may follow. Each record's value is a single
    /// byte, the key's `ValueKind`.
    private mutating func read(_ query: ListQuery, within range: KeyRange) throws(DatabaseError)
        -> (records: [ListedRecord], hasMore: Bool)
    {
        let rest = KeyRange(start: query.isFromExclusive ? query.from + [0] : query.from, end: nil)
        var (records, byteCount) = ([ListedRecord](), 0)
        let isAtEnd = try walk.forEach(in: range.intersection(rest), expected: query.limit) {
            key, kind in
            records.append(Self.record(key, value: [kind.rawValue]))
            byteCount += key.count
            return records.count < query.limit && byteCount < Limits.listPageBytesMax
        }
        return (records, !isAtEnd)
    }

    private static func record(_ key: Bytes, value: Bytes = []) -> ListedRecord {
        ListedRecord(key: key, value: value, sequencer: .zero)
    }
}
