import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

private struct RunningScan {
    /// What happens when `walk` is complete.
    enum Step {
        case replyAll, replyCount, replyRange
        case page(ScanPage, ScanOptions)
        case search(KeySearch)
        case sample(RecordSample)
        /// Estimates a table's size in two walks. The first reads a sample of records, while `sample` is nil. The
        /// second counts all records, and multiplies their number by the sample's average size.
        case estimateSize(sample: (count: Int, byteCount: Int)?)
    }

    let slot: UInt32
    let format: ScanReply
    var walk: ListWalk
    /// What to do when `walk` is complete. It is nil while that step runs, so that the step's buffers are not copied.
    var step: Step?
    /// The records of a long reply that is written over several turns, and the index of the next record to write; nil
    /// if no such reply is in progress.
    var unsent: (records: [ListedRecord], next: Int)?

    /// An estimate of the memory of the records that are not written yet.
    var memoryBytes: Int {
        let total = unsent?.records.count ?? walk.records.count
        // A record is two arrays, each with a header, and its place in a third.
        let recordBytes = walk.byteCount / max(1, total) + 128
        return (total - (unsent?.next ?? 0)) * recordBytes
    }
}

/// Scans a table or all keys, page by page. A scan runs alone on its connection.
final class ScanExecutor {
    /// The bytes of a long reply that are written per turn, which bounds the wait of other clients.
    private static let replyPartBytes = 512 << 10
    /// The overhead in bytes that each record adds to its key and value when it is counted against `replyPartBytes`.
    private static let replyRecordBytes = 64
    private static let noRecord = ListedRecord(key: [], value: [], sequencer: .zero)

    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let usage: UsageRecorder
    private let droppedTables: DroppedTables
    private let replay: CommandReplay

    private var running: RunningScan? {
        didSet {
            pipeline.scanSlot = running?.slot
            pipeline.hasPartialReply = running?.unsent != nil
            pipeline.scannedBytes = running?.memoryBytes ?? 0
        }
    }

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ usage: UsageRecorder, _ droppedTables: DroppedTables, _ replay: CommandReplay
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.pipeline) = (connection, keyspace, pipeline)
        (self.usage, self.droppedTables, self.replay) = (usage, droppedTables, replay)
    }

    private var slot: UInt32? { running?.slot }
    var walk: ListWalk? { running?.walk }

    func reset() { running = nil }

    // MARK: Starting

    /// Starts a scan of the records of `table`. If `table` is nil, scans the selected database's keys that the user may
    /// read.
    func scan(_ request: ScanRequest, table: Bytes?, _ id: CommandID) throws(DatabaseError) {
        let name = table ?? keyspace.database.encodedTableName
        let isRestricted = table == nil && !connection.hasEverywhere(.all)
        let prefix =
            isRestricted ? connection.permissions?.commonBeginning(of: .read) ?? [] : []
        var query = ListWalk.Query(table: name)
        let step: RunningScan.Step
        switch request.selection {
        case .all:
            query.limit = ReplyLimits.recordsMax
            query.bytesMax = ReplyLimits.bytesMax
            step = .replyAll
        case .matching(let pattern):
            let search = KeySearch(pattern, in: keyspace.database, within: prefix)
            (query, step) = (search.query, .search(search))
        case .count where isRestricted:
            let search = KeySearch(
                GlobPattern(Bytes("*".utf8)), in: keyspace.database, within: prefix,
                isCountOnly: true)
            (query, step) = (search.query, .search(search))
        case .count: (query, step) = (router.countQuery(of: name), .replyCount)
        case .page(let cursor, let options):
            guard
                var page = ScanPage(
                    table: table ?? [], cursor: cursor,
                    count: max(options.count, pageSizeMin(name)), from: table == nil ? prefix : nil,
                    cursors: router.cursors, user: pipeline.connection.user,
                    formatVersion: router.formatVersion)
            else { throw .invalidCursor }
            guard case .ask(let first) = page.next(&router.cursors) else {
                preconditionFailure("internal error: a new scan page has nothing to request")
            }
            (query, step) = (
                table == nil ? first.overKeys(of: keyspace.database) : first, .page(page, options)
            )
        case .range(let range):
            (query.from, query.isFromExclusive) = (range.from, range.isFromExclusive)
            (query.to, query.limit, query.isQuorum) = (range.to, range.limit, range.isQuorum)
            step = .replyRange
        case .sample(let count, let hasValues):
            let named = name.withUnsafeBytes { router.core.map.table(named: $0) }
            let sample = RecordSample(
                count, of: name, hasValues: hasValues, within: prefix,
                leadersDraw: router.formatVersion >= .expiryCounts && named != nil
                    && named?.table.quorum == nil, seed: router.generator.next())
            (query, step) = (sample.query, .sample(sample))
        }
        begin(query, step, request.reply, id)
    }

    /// Replies with the approximate size of a table in bytes.
    func estimateSize(of table: Bytes, samples: Int, _ id: CommandID) {
        var query = ListWalk.Query(table: table)
        query.limit = min(samples, Limits.listPageMax)
        begin(query, .estimateSize(sample: nil), .count, id)
    }

    private func begin(
        _ query: ListWalk.Query, _ step: RunningScan.Step, _ format: ScanReply, _ id: CommandID
    ) {
        let slot = pipeline.openSlot(id)
        replay.runAlone()
        running = RunningScan(
            slot: slot, format: format, walk: ListWalk(query), step: step)
        send(running!.walk.start(router.core.map))
        advance()
    }

    private func proceed(_ query: ListWalk.Query, then step: RunningScan.Step) {
        running!.step = step
        running!.walk = ListWalk(query, after: walk)
        send(running!.walk.start(router.core.map))
        advance()
    }

    /// The fewest records per scan page: two per virtual range for a quorum table, where every page reads all ranges,
    /// and otherwise 0.
    private func pageSizeMin(_ table: Bytes) -> Int {
        guard let table = table.withUnsafeBytes({ router.core.map.table(named: $0) })?.table,
            table.quorum != nil, case .hash(let ranges, _) = table.partitioning
        else { return 0 }
        return 2 * Int(ranges)
    }

    // MARK: Pages

    private func send(_ requests: [ListWalk.Request]) {
        for request in requests {
            // The answer to the one before may have ended the walk.
            guard let running = self.running else { return }
            var writer = ByteWriter()
            request.page.encode(into: &writer)
            let destination = pipeline.destination(
                running.slot, running.walk.part(source: request.source))
            guard writer.count <= Limits.listRequestBytesMax else {
                pipeline.respond(
                    destination,
                    DatabaseError(
                        .tooLarge,
                        "the start and end keys of the scan are too long"))
                continue
            }
            let route = ClusterMap.Route(table: request.table, location: request.location)
            if let page = request.ownersPage {
                usage.charge(route, isWrite: false, 0, destination, isQuorum: true)
                let error = router.quorum.submit(
                    page, route: route, for: destination, of: pipeline.connection.user,
                    now: router.now, router.core.map,
                    into: &router.quorumEffects)
                if let error { pipeline.respond(destination, error) }
                continue
            }
            var flags: OperationFlags = running.walk.query.isQuorum ? .quorumRead : []
            if !running.walk.query.hasValues { flags.insert(.withoutValue) }
            usage.charge(route, isWrite: false, writer.count, destination)
            let error = writer.bytes.withUnsafeBytes { value in
                router.core.submit(
                    .list, flags: flags, route: route,
                    key: .noBytes, value: value,
                    for: destination, now: router.now)
            }
            if let error { pipeline.respond(destination, error) }
        }
    }

    func receive(_ destination: Destination, _ response: OperationResponse) {
        guard walk?.source(ofPart: destination.part) != nil else { return }
        if response.error == .staleEpoch {
            guard let requests = running!.walk.restart(router.core.map) else {
                return fail(
                    DatabaseError(.unavailable, "the table's shards keep changing: try again"))
            }
            if requests.isEmpty,
                router.core.map.tables[pipeline.replies[destination.slot].table] == nil
            {
                let part = walk!.part(source: 0)
                return droppedTables.reportMissingIfNameIsFree(
                    pipeline.destination(destination.slot, part)
                ) { [weak self] in self?.advance() }
            }
            send(requests)
            return advance()
        }
        if let error = response.databaseError { return fail(error) }
        do throws(DatabaseError) {
            var reader = ByteReader(response.payload)
            receive(destination, try ListPage(from: &reader))
        } catch {
            fail(error)
        }
    }

    func receive(_ destination: Destination, _ page: ListPage) {
        guard let source = walk?.source(ofPart: destination.part) else { return }
        usage.charge(page, of: running!.walk.shards(of: source))
        send(running!.walk.receive(source: source, page, router.core.map))
        advance()
    }

    private func fail(_ error: DatabaseError) { pipeline.complete(running!.slot, as: .list, error) }

    // MARK: Steps

    /// Runs the scan's next step, which writes the reply or starts another walk, once no page request is outstanding.
    private func advance() {
        guard running?.walk.asked == 0,
            let step = running!.step.take()
        else { return }
        switch consume step {
        case .replyAll: replyAll()
        case .replyCount:
            end(
                count: lacksKeyspaceTable
                    ? router.core.map.clientTables.count : Int(clamping: walk!.count))
        case .replyRange: end(walk!.records, lastKey: walk!.hasMore ? walk!.records.last?.key : nil)
        case .page(var page, let options): continuePage(&page, options)
        case .search(var search): continueSearch(&search)
        case .sample(var sample): continueSample(&sample)
        case .estimateSize(nil):
            let (records, hasMore) = found
            guard hasMore else { return end(count: records.byteCount) }
            proceed(
                router.countQuery(of: walk!.query.table),
                then: .estimateSize(sample: (records.count, records.byteCount)))
        case .estimateSize(let sample?):
            let total = Int128(sample.byteCount) * Int128(walk!.count)
            end(count: Int(clamping: total / Int128(max(1, sample.count))))
        }
    }

    private var isOfKeys: Bool { running!.walk.query.table == keyspace.database.encodedTableName }

    /// Whether keys are scanned although `_keys` does not exist. The only keys are then the tables of the map.
    private var lacksKeyspaceTable: Bool {
        isOfKeys && keyspace.database.hasTables && keyspace.keyRoute(.noBytes) == nil
    }

    private var found: (records: [ListedRecord], hasMore: Bool) {
        lacksKeyspaceTable
            ? router.core.map.listTables(for: walk!.query) : (walk!.records, walk!.hasMore)
    }

    private func isHidden(_ key: ListedRecord) -> Bool {
        router.core.isGone(key) || !connection.mayRead(key: key.key)
    }

    private func continuePage(_ page: inout ScanPage, _ options: ScanOptions) {
        let (records, hasMore) = found
        if isOfKeys, !connection.hasEverywhere(.all) {
            page.receive(
                records, hasMore: hasMore,
                prefixes: connection.permissions?.prefixes(of: .read) ?? [],
                isVisible: connection.mayRead(key:))
        } else {
            page.receive(records, hasMore: hasMore)
        }
        switch page.next(&router.cursors) {
        case .ask(let query):
            proceed(
                isOfKeys ? query.overKeys(of: keyspace.database) : query, then: .page(page, options)
            )
        case .answer(var records, let cursor):
            if isOfKeys {
                records.removeAll { isHidden($0) || !options.matchesType($0.kind) }
            }
            records.removeAll { !options.matches($0.key) }
            end(records, cursor: cursor)
        }
    }

    private func continueSearch(_ search: inout KeySearch) {
        let (records, hasMore) = found
        let continues = search.receive(records, hasMore: hasMore, without: isHidden)
        guard search.names.count <= ReplyLimits.recordsMax,
            search.byteCount <= ReplyLimits.bytesMax
        else {
            return fail(
                DatabaseError(
                    .refused,
                    "reply too large: more than \(ReplyLimits.recordsMax) keys or"
                        + " \(ReplyLimits.bytesMax >> 20) MiB match: read page by page, with SCAN"
                ))
        }
        if continues { return proceed(search.query, then: .search(search)) }
        end { format, writer in
            format.header(ScanSummary(count: search.count), &writer)
            for name in search.names {
                name.withUnsafeBytes { format.entry(($0, .noBytes, .zero), &writer) }
            }
        }
    }

    private func continueSample(_ sample: inout RecordSample) {
        let (records, hasMore) = found
        let findings = RecordSample.Findings(
            table: walk!.table, estimates: walk!.poll?.estimates,
            records: isOfKeys ? records.filter { !isHidden($0) } : records,
            lastKey: hasMore ? records.last?.key : nil)
        do throws(DatabaseError) {
            guard let chosen = try sample.receive(findings) else {
                return proceed(sample.query, then: .sample(sample))
            }
            end(chosen)
        } catch {
            fail(error)
        }
    }

    // MARK: Replies

    private func end(count: Int) { end { $0.header(ScanSummary(count: count), &$1) } }

    private func end(_ records: [ListedRecord], cursor: UInt64 = 0, lastKey: Bytes? = nil) {
        end { $0.write(records, cursor: cursor, lastKey: lastKey, into: &$1) }
    }

    private func end(_ write: (ScanReply, inout RESPWriter) -> Void) {
        let (slot, format) = (running!.slot, running!.format)
        pipeline.complete(slot, as: .list) { write(format, &$0) }
    }

    private func replyAll() {
        guard !walk!.hasMore else { return fail(.recordsTooLarge) }
        let (slot, format) = (running!.slot, running!.format)
        guard pipeline.replies.ring.isHead(slot) else { return end(walk!.records) }
        pipeline.count(.list, nil, slot: slot)
        let summary = ScanSummary(count: walk!.records.count)
        pipeline.writePart { format.header(summary, &$0) }
        // No other reference remains, so records can be freed in place.
        running!.unsent = (running!.walk.takeRecords(), 0)
        writeNextPart()
    }

    private func writeNextPart() {
        guard !pipeline.isClosed, let slot, var unsent = running!.unsent.take()
        else { return }
        let format = running!.format
        pipeline.writePart { writer in
            var byteCount = 0
            while unsent.next < unsent.records.count, byteCount < Self.replyPartBytes {
                let record = unsent.records[unsent.next]
                format.write(entry: record, into: &writer)
                byteCount += record.key.count + record.value.count + Self.replyRecordBytes
                // Freeing all of them at the end would take about as long as writing them.
                unsent.records[unsent.next] = Self.noRecord
                unsent.next += 1
            }
        }
        guard unsent.next < unsent.records.count else { return pipeline.finish(slot) { _ in } }
        running!.unsent = unsent
    }

    /// Schedules writing the next part of a long reply. Call at the end of the turn that wrote the previous part, since
    /// a timer that is set from within a timer could run in the same turn.
    func scheduleNextPart() {
        router.host.schedule(after: .zero) { [weak self] in
            self?.router.tick()
            self?.writeNextPart()
        }
    }
}

extension Router {
    func countQuery(of table: Bytes) -> ListWalk.Query {
        var query = ListWalk.Query(table: table)
        query.isCountOnly = true
        query.isRoutedCount = true
        query.limit = .max
        query.bytesMax = .max
        return query
    }
}

extension ListWalk {
    /// Packs the low bits of `plan`, the generation of requests, and a page's `source` index into a `Destination.part`.
    func part(source: UInt32) -> UInt32 { (plan & 0xFFF) << 20 | source }

    /// Returns the source index that `part(source:)` has packed into a `Destination.part`; nil if the page was
    /// requested before a restart or by an earlier walk, and must be ignored.
    func source(ofPart part: UInt32) -> UInt32? {
        part >> 20 == plan & 0xFFF ? part & 0xFFFFF : nil
    }
}

extension ListWalk.Query {
    fileprivate func overKeys(of database: DatabaseID) -> ListWalk.Query {
        var query = self
        query.table = database.encodedTableName
        query.hasValues = false
        return query
    }
}

extension [ListedRecord] {
    var byteCount: Int { reduce(0) { $0 + $1.key.count + $1.value.count } }
}
