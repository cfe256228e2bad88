// Commands over many records of a table: lists, counts, scans.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore
import ValueCore
import WireProtocol

/// A list command under way.
struct RunningWalk {
    var id: CommandID
    var slot: UInt32
    var walk: ListWalk
    var scan: (page: ScanPage, options: ScanOptions)?
    /// KEYS.
    var names: KeySearch?
    /// RANDOMKEY, HRANDFIELD.
    var choice: RecordSample?
    /// HRANDFIELD with a count.
    var answersArray = false
    /// MEMORY USAGE: the first records, while all are counted.
    var sample: (count: Int, byteCount: Int)?
    /// HGETALL, HKEYS, HVALS: what is still to be written.
    var reply: (records: [ListedRecord], next: Int)?
}

/// What HSCAN or SCAN was asked for.
struct ScanOptions {
    /// What SCAN can be asked for.
    enum NameType {
        case string, hash, other
    }

    var count = 10
    /// Only keys that match are answered. Validated by `checkPattern` before the scan begins.
    var pattern: Bytes?
    var type: NameType?
    var hasValues: Bool

    /// Reads what stands behind a cursor. Nil when that is wrong.
    init?(_ command: ParsedCommand, from start: Int, isOfNames: Bool) {
        hasValues = !isOfNames
        var place = start
        while place < command.count {
            if !isOfNames, command.argument(place, is: "NOVALUES") {
                hasValues = false
                place += 1
                continue
            }
            guard place + 1 < command.count else { return nil }
            if command.argument(place, is: "MATCH") {
                pattern = command.bytes(place + 1)
            } else if command.argument(place, is: "COUNT"),
                let wanted = command.integer(place + 1), wanted > 0
            {
                count = Int(min(wanted, Int64(Limits.listPageMax)))
            } else if isOfNames, command.argument(place, is: "TYPE") {
                let isString = command.argument(place + 1, is: "STRING")
                type = isString ? .string : command.argument(place + 1, is: "HASH") ? .hash : .other
            } else {
                return nil
            }
            place += 2
        }
    }

    /// Whether SCAN answers that name.
    func wants(_ record: ListedRecord) -> Bool {
        type.map { $0 == (record.isHash ? .hash : .string) } ?? true
    }
}

extension ClientSession {
    /// Most records and bytes that HGETALL, HKEYS and HVALS answer at once.
    static let wholeTableRecordsMax = 1_000_000
    static let wholeTableBytesMax = 64 << 20
    /// What one turn writes of them: other clients wait that long at most.
    private static let replyPartBytes = 512 << 10
    /// That a record costs beside its own: small ones take longer by the byte.
    private static let replyRecordBytes = 64
    private static let noRecord = ListedRecord(key: [], value: [], sequencer: .zero)

    func list(_ command: ParsedCommand, _ id: CommandID) {
        if id == .hscan, !checkPattern(ScanOptions(command, from: 3, isOfNames: false)) { return }
        guard isTable(command[1]) else { return readWholeHash(command, id) }
        var query = ListWalk.Query(table: command.bytes(1))
        switch id {
        case .hscan:
            guard let scan = readScan(command, from: 2, of: query.table) else { return }
            return begin(id, scan)
        case .hlen: query = countQuery(of: query.table)
        default:
            query.limit = Self.wholeTableRecordsMax
            query.bytesMax = Self.wholeTableBytesMax
        }
        begin(id, query)
    }

    func begin(
        _ id: CommandID, _ query: ListWalk.Query, _ prepare: (inout RunningWalk) -> Void = { _ in }
    ) {
        let slot = openSlot(id)
        holdClient()
        var running = RunningWalk(id: id, slot: slot, walk: ListWalk(query))
        prepare(&running)
        walk = running
        ask(walk!.walk.start(router.core.map))
        finishWalkIfDone()
    }

    func begin(_ id: CommandID, _ scan: (page: ScanPage, options: ScanOptions)) {
        var scan = scan
        guard case .ask(let first) = scan.page.next(&router.cursors) else {
            preconditionFailure("internal error: a new scan page has nothing to request")
        }
        begin(id, Self.query(first, for: id)) { $0.scan = scan }
    }

    /// SCAN asks the table of names, whose values nobody wants.
    private static func query(_ query: ListWalk.Query, for id: CommandID) -> ListWalk.Query {
        guard id == .scan else { return query }
        var query = query
        query.table = ClusterMap.namesTable
        query.hasValues = false
        return query
    }

    // MARK: Arguments

    /// Reads HSCAN or SCAN from the cursor on. `table`: that of HSCAN. Nil after an error reply.
    func readScan(
        _ command: ParsedCommand, from cursor: Int, of table: Bytes? = nil
    ) -> (page: ScanPage, options: ScanOptions)? {
        guard let options = ScanOptions(command, from: cursor + 1, isOfNames: table == nil) else {
            refuseSyntax()
            return nil
        }
        guard table != nil || checkPattern(options) else { return nil }
        let page = UInt64(command.text(cursor)).flatMap {
            ScanPage(
                table: table ?? [], cursor: $0,
                count: max(options.count, table.map(leastOfPage) ?? 0),
                from: table == nil ? readableBeginning : nil, cursors: router.cursors)
        }
        guard let page else {
            refuseCursor()
            return nil
        }
        return (page, options)
    }

    /// False after an error reply.
    private func checkPattern(_ options: ScanOptions?) -> Bool {
        options?.pattern.map { readPattern($0) != nil } ?? true
    }

    /// A page of a quorum table asks each virtual range: so it has a few records of each, whatever
    /// COUNT says.
    private func leastOfPage(_ table: Bytes) -> Int {
        guard let table = table.withUnsafeBytes({ router.core.map.table(named: $0) })?.table,
            table.quorum != nil, case .hash(let ranges) = table.partitioning
        else { return 0 }
        return 2 * Int(ranges)
    }

    /// One that was remembered is unknown to other routers, and to this one after a restart.
    func refuseCursor() {
        reply(DatabaseError(.invalidRequest, "invalid cursor: start again from 0"))
    }

    // MARK: Pages

    private func ask(_ requests: [ListWalk.Request]) {
        for request in requests {
            // The answer to the one before may have ended the walk.
            guard let running = walk else { return }
            var writer = ByteWriter()
            request.page.encode(into: &writer)
            let destination = Destination(
                client, running.slot,
                Self.part(plan: running.walk.plan, source: request.source))
            guard writer.count <= router.listRequestBytesMax else {
                answer(
                    destination,
                    DatabaseError(
                        .tooLarge,
                        "the start and end keys of the scan are too long for cluster format"
                            + " version 1: see kvctl upgrade status"))
                continue
            }
            let route = ClusterMap.Route(table: request.table, location: request.location)
            if let page = request.ownersPage {
                charge(route, isWrite: false, 0, destination)
                if let error = router.submit(page, route, destination) {
                    answer(destination, error)
                }
                continue
            }
            var flags: OperationFlags = running.walk.query.isQuorum ? .quorumRead : []
            if !running.walk.query.hasValues { flags.insert(.withoutValue) }
            charge(route, isWrite: false, writer.count, destination)
            let error = writer.bytes.withUnsafeBytes { value in
                router.core.submit(
                    .list, flags: flags, route: route,
                    key: UnsafeRawBufferPointer(start: nil, count: 0), value: value,
                    for: destination, now: router.now)
            }
            if let error { answer(destination, error) }
        }
    }

    /// A page's plan and source in the 32 bits of a destination's part.
    private static func part(plan: UInt32, source: UInt32) -> UInt32 {
        (plan & 0xFFF) << 20 | source
    }

    func walkDidReceive(_ destination: Destination, _ answer: OperationAnswer) {
        guard let plan = walk?.walk.plan, destination.part >> 20 == plan & 0xFFF else { return }
        if answer.error == .staleEpoch {
            guard let requests = walk!.walk.restart(router.core.map) else {
                return failWalk(
                    DatabaseError(.unavailable, "the table's shards keep changing: try again"))
            }
            if requests.isEmpty, router.core.map.tables[replies[destination.slot].table] == nil {
                let part = Self.part(plan: walk!.walk.plan, source: 0)
                return findNothingIfNameIsFree(Destination(client, destination.slot, part))
            }
            ask(requests)
            return finishWalkIfDone()
        }
        if let error = answer.databaseError { return failWalk(error) }
        do throws(DatabaseError) {
            var reader = ByteReader(answer.payload)
            walkDidReceive(destination, try ListPage(from: &reader))
        } catch {
            failWalk(error)
        }
    }

    func walkDidReceive(_ destination: Destination, _ page: ListPage) {
        guard let plan = walk?.walk.plan, destination.part >> 20 == plan & 0xFFF else { return }
        let source = destination.part & 0xFFFFF
        charge(page, of: walk!.walk.shards(of: source))
        ask(walk!.walk.receive(source: source, page, router.core.map))
        finishWalkIfDone()
    }

    private func failWalk(_ error: DatabaseError) {
        let slot = walk!.slot
        count(.list, error.code, slot: slot)
        finish(slot) { $0.error(error) }
    }

    func finishWalkIfDone() {
        if isWholeTableThere { return beginWholeReply() }
        guard let walk, walk.walk.asked == 0 else { return }
        if walk.scan != nil { return continueScan() }
        if walk.names != nil { return continueSearch() }
        if walk.choice != nil { return choose() }
        if walk.id == .memoryUsage, walk.sample == nil, walk.walk.hasMore { return countAll() }
        let isWhole = walk.id == .hgetall || walk.id == .hkeys || walk.id == .hvals
        guard !isWhole || !walk.walk.hasMore else {
            return failWalk(
                DatabaseError(
                    .refused,
                    "reply too large: more than \(Self.wholeTableRecordsMax) records or"
                        + " \(Self.wholeTableBytesMax >> 20) MiB: read page by page, with KV.LIST or"
                        + " HSCAN"))
        }
        count(.list, nil, slot: walk.slot)
        finish(walk.slot) { write(walk, &$0) }
    }

    // MARK: Whole tables

    /// HGETALL, HKEYS or HVALS has every record, and nothing else is to be answered before.
    private var isWholeTableThere: Bool {
        guard let id = walk?.id, id == .hgetall || id == .hkeys || id == .hvals,
            let slot = walk?.slot
        else { return false }
        return walk?.walk.asked == 0 && walk?.walk.hasMore == false && ring.isHead(slot)
    }

    private func beginWholeReply() {
        count(.list, nil, slot: walk!.slot)
        // No other copy is left, so that parts are freed in place.
        walk!.reply = (walk!.walk.takeRecords(), 0)
        let (isMap, total) = (walk!.id == .hgetall, walk!.reply!.records.count)
        writePart { writer in
            if isMap { writer.map(pairs: total) } else { writer.array(count: total) }
        }
        continueWholeReply()
    }

    /// Writes the next part of it with this turn.
    private func continueWholeReply() {
        guard !isClosed, let id = walk?.id, let slot = walk?.slot, var reply = walk?.reply else {
            return
        }
        walk!.reply = nil
        writePart { writer in
            var byteCount = 0
            while reply.next < reply.records.count, byteCount < Self.replyPartBytes {
                let record = reply.records[reply.next]
                if id != .hvals { writer.bulk(record.key) }
                if id != .hkeys { writer.bulk(record.value) }
                byteCount += record.key.count + record.value.count + Self.replyRecordBytes
                // To free all of them at the end would take about as long as to write them.
                reply.records[reply.next] = Self.noRecord
                reply.next += 1
            }
        }
        guard reply.next < reply.records.count else { return finish(slot) { _ in } }
        walk!.reply = reply
    }

    /// To be called at the end of a turn in which a part was written: a timer that another timer sets for now may run in
    /// the same turn.
    func continueWholeReplySoon() {
        router.host.schedule(after: .zero) { [weak self] in
            guard let self else { return }
            router.tick()
            continueWholeReply()
        }
    }

    /// The first records of many are known: what they have on average is multiplied.
    private func countAll() {
        let known = walk!.walk
        walk!.sample = (known.records.count, Self.byteCount(known.records))
        continueWalk(countQuery(of: known.query.table))
    }

    /// There is another list to be made.
    private func continueWalk(_ query: ListWalk.Query) {
        walk!.walk = ListWalk(query, after: walk!.walk)
        ask(walk!.walk.start(router.core.map))
        finishWalkIfDone()
    }

    func countQuery(of table: Bytes) -> ListWalk.Query {
        var query = ListWalk.Query(table: table)
        query.isCountOnly = true
        query.isRoutedCount = router.level >= .sixth
        query.limit = .max
        query.bytesMax = .max
        return query
    }

    private static func byteCount(_ records: [ListedRecord]) -> Int {
        records.reduce(0) { $0 + $1.key.count + $1.value.count }
    }

    /// What a scan has found may lead to another question.
    private func continueScan() {
        guard var running = walk, var scan = running.scan else { return }
        // Changed in place, not copied.
        walk = nil
        running.scan = nil
        let (records, hasMore) = found(running)
        if running.id == .scan, !isFree {
            scan.page.receive(
                records, hasMore: hasMore, prefixes: account?.rights.prefixes(of: .read) ?? [],
                isVisible: mayRead)
        } else {
            scan.page.receive(records, hasMore: hasMore)
        }
        let step = scan.page.next(&router.cursors)
        running.scan = scan
        walk = running
        switch step {
        case .ask(let query): continueWalk(Self.query(query, for: running.id))
        case .answer(var records, let cursor):
            if running.id == .scan {
                records.removeAll {
                    router.core.isGone($0) || !scan.options.wants($0) || !mayRead($0.key)
                }
            }
            count(.list, nil, slot: running.slot)
            finish(running.slot) { Self.write(records, cursor: cursor, scan.options, &$0) }
        }
    }

    /// The records of a list. One over names has the map's tables while there is no table of names.
    private func found(_ running: RunningWalk) -> (records: [ListedRecord], hasMore: Bool) {
        let walk = running.walk
        guard walk.query.table == ClusterMap.namesTable,
            router.core.map.route(ofName: Self.nothing) == nil
        else { return (walk.records, walk.hasMore) }
        return router.core.map.listTables(for: walk.query)
    }

    private func continueSearch() {
        let (records, hasMore) = found(walk!)
        let goesOn = walk!.names!.receive(records, hasMore: hasMore) {
            router.core.isGone($0) || !mayRead($0.key)
        }
        let search = walk!.names!
        guard search.names.count <= Self.wholeTableRecordsMax,
            search.byteCount <= Self.wholeTableBytesMax
        else {
            return failWalk(
                DatabaseError(
                    .refused,
                    "reply too large: more than \(Self.wholeTableRecordsMax) keys or"
                        + " \(Self.wholeTableBytesMax >> 20) MiB match: read page by page, with SCAN"
                ))
        }
        if goesOn { return continueWalk(search.query) }
        count(.list, nil, slot: walk!.slot)
        let isCount = walk!.id == .dbsize
        finish(walk!.slot) { writer in
            if isCount { return writer.integer(Int64(search.count)) }
            writer.array(count: search.names.count)
            for name in search.names { writer.bulk(name) }
        }
    }

    private func choose() {
        let running = walk!
        var (records, hasMore) = found(running)
        if running.id == .randomkey {
            let last = records.last?.key
            records.removeAll { router.core.isGone($0) || !mayRead($0.key) }
            // There may be one further on: a user may own a small part of all names.
            if records.isEmpty, hasMore, !isFree, let last {
                var next = running.walk.query
                (next.from, next.isFromExclusive) = (last, true)
                return continueWalk(next)
            }
        }
        guard let chosen = walk!.choice!.receive(records, &router.generator) else {
            return continueWalk(walk!.choice!.query)
        }
        guard Self.byteCount(chosen) <= Self.wholeTableBytesMax else {
            return failWalk(Self.choiceIsTooLarge)
        }
        count(.list, nil, slot: running.slot)
        finish(running.slot) { writer in
            guard running.answersArray else {
                if let record = chosen.first { writer.bulk(record.key) } else { writer.null() }
                return
            }
            write(chosen, hasValues: running.walk.query.hasValues, &writer)
        }
    }

    private static let choiceIsTooLarge = DatabaseError(
        .tooLarge, "reply too large: the selected records exceed \(wholeTableBytesMax >> 20) MiB")

    /// The reply of HRANDFIELD for an inline hash.
    func writeSample(
        of fields: [ListedRecord], _ command: ParsedCommand, _ writer: inout RESPWriter
    ) {
        let count = command.count == 2 ? 1 : Int(clamping: Int64(canonical: command[2])!)
        let hasValues = command.count == 4
        var sample = RecordSample(
            count, of: [], nil, hasValues: hasValues, limit: Self.wholeTableRecordsMax,
            &router.generator)
        let chosen = sample.receive(fields, &router.generator)!
        if command.count > 2 {
            guard Self.byteCount(chosen) <= Self.wholeTableBytesMax else {
                return writer.error(Self.choiceIsTooLarge)
            }
            write(chosen, hasValues: hasValues, &writer)
        } else if let field = chosen.first {
            writer.bulk(field.key)
        } else {
            writer.null()
        }
    }

    /// The reply of HRANDFIELD with a count.
    private func write(_ chosen: [ListedRecord], hasValues: Bool, _ writer: inout RESPWriter) {
        // Pairs are arrays of their own in RESP3 only.
        let isFlat = !hasValues || version == .two
        writer.array(count: isFlat && hasValues ? 2 * chosen.count : chosen.count)
        for record in chosen {
            if !isFlat { writer.array(count: 2) }
            writer.bulk(record.key)
            if hasValues { writer.bulk(record.value) }
        }
    }

    static func write(
        _ records: [ListedRecord], cursor: UInt64, _ scan: ScanOptions, _ writer: inout RESPWriter
    ) {
        let matching = scan.pattern.map { GlobPattern($0) }.map { pattern in
            records.filter { pattern.matches($0.key) }
        }
        writer.array(count: 2)
        writer.bulk(String(cursor))
        writer.array(count: (scan.hasValues ? 2 : 1) * (matching ?? records).count)
        for record in matching ?? records {
            writer.bulk(record.key)
            if scan.hasValues { writer.bulk(record.value) }
        }
    }

    private func write(_ walk: RunningWalk, _ writer: inout RESPWriter) {
        let records = walk.walk.records
        switch walk.id {
        case .dbsize:
            // Each table has a record that claims its name.
            let map = router.core.map
            let hasNames = map.route(ofName: Self.nothing) != nil
            writer.integer(
                hasNames ? Int64(clamping: walk.walk.count) : Int64(map.clientTables.count))
        case .hlen: writer.integer(Int64(clamping: walk.walk.count))
        case .memoryUsage:
            guard let sample = walk.sample else {
                return writer.integer(Int64(Self.byteCount(records)))
            }
            let total = Int128(sample.byteCount) * Int128(walk.walk.count)
            writer.integer(Int64(clamping: total / Int128(max(1, sample.count))))
        case .hkeys:
            writer.array(count: records.count)
            for record in records { writer.bulk(record.key) }
        case .hvals:
            writer.array(count: records.count)
            for record in records { writer.bulk(record.value) }
        case .hgetall:
            writer.map(pairs: records.count)
            for record in records {
                writer.bulk(record.key)
                writer.bulk(record.value)
            }
        default:
            writer.array(count: 2)
            if walk.walk.hasMore, let last = records.last {
                writer.bulk(KeyCursor.text(of: last.key))
            } else {
                writer.null()
            }
            writer.array(count: 3 * records.count)
            for record in records {
                writer.bulk(record.key)
                writer.bulk(record.value)
                writer.bulk(record.sequencer)
            }
        }
    }
}
