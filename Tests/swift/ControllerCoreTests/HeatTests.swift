// The history of load: what is kept, how it is thinned out, and that all copies come to the same.

import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import LoadHistory

/// Tables that are cut and joined, with requests that fall on some of their keys.
private struct HeatWorld {
    var random: SeededRandom
    /// Of each table the keys at which it is cut.
    var cuts: [[Bytes]]

    init(seed: UInt64, tables: Int) {
        random = SeededRandom(seed: seed)
        cuts = Array(repeating: [], count: tables)
    }

    static func key(_ number: UInt64) -> Bytes { Bytes("order:\(1_000_000 + number)".utf8) }

    /// A table gets one shard more, or one less.
    mutating func change() {
        let table = Int(random.below(UInt64(cuts.count)))
        if random.chance(2, in: 3) {
            let key = Self.key(random.below(1_000))
            guard !cuts[table].contains(key) else { return }
            cuts[table].append(key)
            cuts[table].sort { compareBytes($0, $1) < 0 }
        } else if !cuts[table].isEmpty {
            cuts[table].remove(at: Int(random.below(UInt64(cuts[table].count))))
        }
    }

    /// One for each shard that somebody asked for, in any order.
    mutating func cells() -> [HeatCell] {
        var cells: [HeatCell] = []
        for (table, cuts) in cuts.enumerated() {
            let starts = [[]] + cuts
            for (index, start) in starts.enumerated() where random.chance(3, in: 4) {
                let end = index < cuts.count ? cuts[index] : nil
                let heat = Heat(
                    reads: random.below(1_000), writes: random.below(100),
                    bytes: random.below(1 << 20), time: 1 + random.below(1 << 16))
                cells.append(
                    HeatCell(
                        table: TableID(UInt32(table + 1)),
                        range: KeyRange(start: start, end: end), heat: heat))
            }
        }
        return cells.shuffled(using: &random)
    }

    mutating func column(_ minute: UInt32, seconds: UInt32 = 60) -> HeatColumn {
        HeatColumn(start: minute, minutes: 1, seconds: seconds, cells())
    }
}

extension [HeatCell] {
    fileprivate var sum: Heat { reduce(into: Heat()) { $0 += $1.heat } }

    fileprivate var isInOrder: Bool {
        zip(self, dropFirst()).allSatisfy { $0.precedes($1) && !$0.reaches(into: $1) }
    }
}

extension HeatHistory {
    /// At the time that it tells of.
    fileprivate mutating func add(_ record: HeatRecord) { add(record, now: 0) }
}

extension PartsColumn {
    fileprivate init(_ kind: HeatPart.Kind, of count: HeatCount) {
        self.init(
            kind, start: count.minute, seconds: count.seconds,
            count.parts.map { ($0.part, $0.cells) })
    }
}

extension HeatCount {
    /// Of one node.
    fileprivate init(minute: UInt32, seconds: UInt32, cells: [HeatCell], tables: [HeatTable]) {
        self.init(
            minute: minute, seconds: seconds, parts: [Part(part: .node(NodeID(1)), cells: cells)],
            tables: tables)
    }
}

@Suite(.simulation) struct HeatTests {
    private static let day: UInt32 = 24 * 60

    private static func cell(
        _ from: String, _ to: String?, table: UInt32 = 1, reads: UInt64 = 0, time: UInt64
    ) -> HeatCell {
        HeatCell(
            table: TableID(table),
            range: KeyRange(start: Bytes(from.utf8), end: to.map { Bytes($0.utf8) }),
            heat: Heat(reads: reads, time: time))
    }

    private static func record(
        _ minute: UInt32, minutes: UInt32 = 1, seconds: UInt32 = 60, _ cells: [HeatCell] = []
    ) -> HeatRecord {
        .column(HeatColumn(start: minute, minutes: minutes, seconds: seconds, cells))
    }

    // MARK: Columns

    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func aColumnKeepsWhatItWasGiven(seed: UInt64) throws {
        var world = HeatWorld(seed: seed, tables: 3)
        for _ in 0..<30 { world.change() }
        let cells = world.cells()
        let column = HeatColumn(start: 7, minutes: 1, seconds: 60, cells)
        #expect(column.cells == cells.sorted { $0.precedes($1) })
        var writer = ByteWriter()
        column.encode(into: &writer)
        let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
            try HeatColumn(from: &reader)
        }
        #expect(read == column)
    }

    /// Whatever comes from a disk or another controller is refused, or can be worked with.
    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func damagedColumnsDoNoHarm(seed: UInt64) {
        var world = HeatWorld(seed: seed, tables: 2)
        for _ in 0..<10 { world.change() }
        var writer = ByteWriter()
        HeatRecord.column(world.column(15)).encode(into: &writer)
        var refused = 0
        for _ in 0..<300 {
            var bytes = writer.bytes
            bytes[Int(world.random.below(UInt64(bytes.count)))] = UInt8(world.random.below(256))
            let read = try? ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try HeatRecord(from: &reader)
            }
            guard let read else {
                refused += 1
                continue
            }
            var history = HeatHistory()
            history.add(read)
            let map = HeatMap(
                history,
                HeatMap.Frame(
                    table: nil, from: 0, until: 1 << 22, measure: .time, rows: 5, columns: 60))
            #expect(map.rows.count <= 5)
        }
        #expect(refused > 0)
    }

    /// The hottest of thousands of shards keeps its bounds, and nothing is lost of the sum.
    @Test(arguments: 1...4 as ClosedRange<UInt64>)
    func manyShardsAreJoinedWhereItIsCold(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let hot = Int(random.below(5_000))
        let cells = (0..<5_000).map { number in
            HeatCell(
                table: TableID(1),
                range: KeyRange(
                    start: HeatWorld.key(UInt64(number)), end: HeatWorld.key(UInt64(number) + 1)),
                heat: Heat(reads: 1, time: number == hot ? 1_000_000 : 1 + random.below(50)))
        }
        for (minutes, bytesMax) in [(1, 4 << 10), (15, 2 << 10)] as [(UInt32, Int)] {
            let column = HeatColumn(start: 0, minutes: minutes, seconds: 60, cells)
            var writer = ByteWriter()
            column.encode(into: &writer)
            // With its time, and its own length.
            #expect(writer.count <= bytesMax + 16 && writer.count > bytesMax / 2)
            #expect(column.cells.isInOrder)
            #expect(column.cells.sum == cells.sum)
            #expect(column.cells.contains(cells[hot]))
        }
    }

    @Test func smallTablesStandTogetherWhereThereAreTooMany() {
        let cells = (1...3_000 as ClosedRange<UInt32>).map {
            Self.cell("", nil, table: $0, time: $0 == 1_234 ? 1 << 30 : UInt64($0 % 7) + 1)
        }
        let kept = HeatColumn(start: 0, minutes: 1, seconds: 60, cells).cells
        #expect(kept.first?.table == TableID.none)
        #expect(kept.count { $0.table == .none } == 1)
        #expect(kept.contains(cells[1_233]))
        #expect(kept.sum == cells.sum)
    }

    /// A shard was cut within the minute, and one of its halves was not told of since.
    @Test func whatOverlapsIsJoined() {
        let column = HeatColumn(
            start: 0, minutes: 1, seconds: 60,
            [
                Self.cell("m", "t", time: 5), Self.cell("a", "z", time: 1),
                Self.cell("z", nil, time: 2),
            ])
        #expect(column.cells == [Self.cell("a", "z", time: 6), Self.cell("z", nil, time: 2)])
    }

    @Test func longBoundsAreCutAndNeverLeaveAKeyOut() {
        let common = Bytes(repeating: 0xFF, count: 70)
        let long = Bytes("a".utf8) + common
        let cells = HeatColumn(
            start: 0, minutes: 1, seconds: 60,
            [
                HeatCell(
                    table: TableID(1), range: KeyRange(start: long + [1], end: long + [2]),
                    heat: Heat(time: 1)),
                HeatCell(
                    table: TableID(2), range: KeyRange(start: common, end: common + [0]),
                    heat: Heat(time: 1)),
            ]
        ).cells
        #expect(cells.map(\.range.end) == [Bytes("b".utf8), nil])
        #expect(cells.allSatisfy { $0.range.start.count == HeatCell.keyBytesMax })
        #expect(cells[0].range.contains(long + [1]) && cells[1].range.contains(common))
    }

    // MARK: What is kept

    @Test func minutesOfADayBecomeQuartersOfAnHour() {
        var history = HeatHistory()
        // From a full hour on.
        let start: UInt32 = 6_000
        let count = Self.day + 40
        for minute in start..<start + count {
            history.add(Self.record(minute, [Self.cell("a", "b", reads: 2, time: 10)]))
        }
        let quarters = history.columns.filter { $0.minutes == 15 }
        #expect(quarters.map(\.start) == [start, start + 15, start + 30])
        #expect(quarters.allSatisfy { $0.seconds == 900 })
        #expect(quarters.allSatisfy { $0.cells == [Self.cell("a", "b", reads: 30, time: 150)] })
        #expect(history.columns.count { $0.minutes == 1 } == Int(count) - 45)
        // What comes late for a time that stands as a quarter of an hour changes nothing.
        let before = history.newestChange
        history.add(Self.record(start + 3, [Self.cell("c", "d", time: 1)]))
        #expect(history.newestChange == before)
    }

    @Test func aMonthIsKept() {
        var history = HeatHistory()
        let quarters = HeatHistory.quartersMax + 100
        for number in 0..<UInt32(quarters) {
            history.add(Self.record(number * 15, minutes: 15, seconds: 900))
        }
        #expect(history.columns.count == HeatHistory.quartersMax)
        #expect(history.columns.first?.start == 1_500)
    }

    /// Somebody set the clock to another century for two days.
    @Test func aWrongClockPushesNothingOutForLong() {
        var history = HeatHistory()
        let (now, future): (UInt32, UInt32) = (30_000_000, 90_000_000)
        for minute in 0..<2 * Self.day { history.add(Self.record(future + minute)) }
        for minute in 0..<Self.day { history.add(Self.record(now + minute)) }
        let kept = history.columns.filter { $0.start < future }
        #expect(kept.count == Int(Self.day) && kept.allSatisfy { $0.minutes == 1 })
    }

    /// A controller was away for long, and the others hear what its file has.
    @Test func whatIsOldPushesNothingNewerOut() {
        var history = HeatHistory()
        let start = 100 * Self.day
        let minutesFrom = start + UInt32(HeatHistory.quartersMax) * 15
        let now = minutesFrom + Self.day
        for minute in stride(from: start, to: minutesFrom, by: 15) {
            history.add(Self.record(minute, minutes: 15, seconds: 900))
        }
        for minute in minutesFrom..<now { history.add(Self.record(minute)) }
        let before = history.columns
        for number in 1...UInt32(20) {
            history.add(Self.record(start - number * 15, minutes: 15, seconds: 900), now: now)
            history.add(Self.record(Self.day + number), now: now)
        }
        let lost = Set(before).subtracting(history.columns).count
        #expect(lost == 0 && history.columns.count == before.count)
    }

    @Test func droppedTablesKeepTheirNamesAsLongAsTheirLoad() {
        var history = HeatHistory()
        let old = HeatTable(id: TableID(1), name: "orders", partitioning: .range)
        let new = HeatTable(id: TableID(2), name: "orders", partitioning: .range)
        history.add(
            HeatCount(
                minute: 15, seconds: 60, cells: [Self.cell("", nil, table: 1, time: 1)],
                tables: [old]))
        #expect(history.tables(named: "orders") == [old])
        history.add(
            HeatCount(
                minute: 16, seconds: 60, cells: [Self.cell("", nil, table: 2, time: 1)],
                tables: [new]))
        #expect(history.tables(named: "orders") == [old, new] && history.table(old.id) == old)
        let frame = HeatMap.Frame(
            table: "orders", from: 15, until: 17, measure: .time, rows: 9, columns: 9)
        #expect(HeatMap(history, frame).rows.map(\.table) == [old.id, new.id])
        for number in 2..<UInt32(HeatHistory.quartersMax + 2) {
            history.add(Self.record(number * 15, minutes: 15, seconds: 900))
        }
        #expect(history.table(old.id) == old)
        for minute in 0...Self.day {
            history.add(Self.record(UInt32(HeatHistory.quartersMax + 2) * 15 + minute))
        }
        #expect(history.table(old.id) == nil && history.table(new.id) == nil)
    }

    // MARK: Copies

    /// Three controllers acted within the same minutes, and each copy hears of everything in another order, more
    /// than once, in pieces.
    @Test(arguments: 1...12 as ClosedRange<UInt64>)
    func allCopiesComeToTheSame(seed: UInt64) {
        var world = HeatWorld(seed: seed, tables: 2)
        var copies = Array(repeating: HeatHistory(), count: 3)
        for minute in 100..<UInt32(140) {
            world.change()
            for index in copies.indices where world.random.chance(2, in: 3) {
                let seconds = UInt32(1 + world.random.below(60))
                copies[index].add(.column(world.column(minute, seconds: seconds)))
            }
        }
        // How far each has heard the others.
        var heard = Array(repeating: [UInt64](repeating: 0, count: 3), count: 3)
        for _ in 0..<2_000 {
            let (asker, other) = (Int(world.random.below(3)), Int(world.random.below(3)))
            guard asker != other else { continue }
            let (records, through) = copies[other].records(
                after: heard[asker][other], bytesMax: 1 + Int(world.random.below(5_000)))
            for record in records.shuffled(using: &world.random) { copies[asker].add(record) }
            // An answer that was lost is asked for again.
            if world.random.chance(4, in: 5) { heard[asker][other] = through }
        }
        #expect(copies[0].columns.count > 30)
        #expect(copies[0].columns == copies[1].columns)
        #expect(copies[0].columns == copies[2].columns)
    }

    // MARK: The picture

    /// Whatever was cut and joined: each request is in one row and one column.
    @Test(arguments: 1...12 as ClosedRange<UInt64>)
    func thePictureHasAllRequestsOnce(seed: UInt64) throws {
        var world = HeatWorld(seed: seed, tables: 4)
        var history = HeatHistory()
        var sums: [Heat] = []
        for minute in 0..<UInt32(90) {
            for _ in 0..<3 { world.change() }
            let column = world.column(600 + minute)
            sums.append(column.cells.sum)
            history.add(.column(column))
        }
        for measure in HeatMeasure.allCases {
            for (rows, columns) in [(1, 90), (2, 7), (12, 45), (1_000, 100)] {
                let map = HeatMap(
                    history,
                    HeatMap.Frame(
                        table: nil, from: 0, until: 690, measure: measure, rows: rows,
                        columns: columns))
                #expect(map.rows.count <= rows && map.columns.count <= columns)
                #expect(map.columns.reduce(0) { $0 + $1.seconds } == 90 * 60)
                for (index, column) in map.columns.enumerated() {
                    let first = Int(max(column.start, 600) - 600)
                    let last = min(Int(column.start + map.step) - 600, 90)
                    let told = sums[first..<last].reduce(0) { $0 + $1.amount(measure) }
                    #expect(map.rows.reduce(0) { $0 + $1.amounts[index] } == told, "\(measure)")
                }
                let cells = map.rows.map {
                    HeatCell(table: $0.table, range: $0.range, heat: Heat())
                }
                #expect(cells.isInOrder)
            }
        }
    }

    @Test func aSplitShardKeepsItsHistoryByKeys() {
        var history = HeatHistory()
        history.add(Self.record(0, [Self.cell("a", "z", reads: 100, time: 100)]))
        history.add(
            Self.record(
                1,
                [
                    Self.cell("a", "m", reads: 10, time: 10),
                    Self.cell("m", "z", reads: 90, time: 90),
                ]))
        history.add(Self.record(2, [Self.cell("a", "z", reads: 60, time: 60)]))
        let map = HeatMap(
            history,
            HeatMap.Frame(table: nil, from: 0, until: 3, measure: .reads, rows: 9, columns: 9))
        #expect(map.step == 1)
        #expect(map.rows.map(\.range.start) == [Bytes("a".utf8), Bytes("m".utf8)])
        #expect(map.rows.map(\.amounts) == [[50, 10, 30], [50, 90, 30]])
    }

    @Test func onlyTheTableThatIsAskedForIsShown() {
        var history = HeatHistory()
        let tables = ["orders", "events"].enumerated().map {
            HeatTable(id: TableID(UInt32($0 + 1)), name: $1, partitioning: .range)
        }
        history.add(
            HeatCount(
                minute: 5, seconds: 30,
                cells: [1, 2].map { Self.cell("", nil, table: $0, time: UInt64($0)) },
                tables: tables))
        func map(_ table: String) -> HeatMap {
            HeatMap(
                history,
                HeatMap.Frame(
                    table: table, from: 0, until: 10, measure: .time, rows: 9, columns: 9))
        }
        #expect(map("events").rows.map(\.amounts) == [[2, 0, 0, 0, 0]])
        #expect(map("events").columns.map(\.seconds) == [30, 0, 0, 0, 0])
        #expect(map("never").rows.isEmpty)
    }

    // MARK: Nodes and clients

    private static let orders = HeatTable(id: TableID(1), name: "orders", partitioning: .range)

    private static func part(_ kind: HeatPart.Kind, _ number: UInt32) -> HeatPart {
        kind == .nodes ? .node(NodeID(number)) : .client("client-\(number)")
    }

    private static func count(_ minute: UInt32, _ told: [(part: HeatPart, cell: HeatCell)])
        -> HeatCount
    {
        HeatCount(
            minute: minute, seconds: 60,
            parts: Dictionary(grouping: told, by: \.part)
                .map { HeatCount.Part(part: $0.key, cells: $0.value.map(\.cell)) }
                .sorted { compareBytes($0.part.bytes, $1.part.bytes) < 0 },
            tables: [orders, HeatTable(id: TableID(2), name: "events", partitioning: .range)])
    }

    private static func frame(
        _ part: HeatPart? = nil, table: String? = nil, until: UInt32, rows: Int = 9
    ) -> HeatMap.Frame {
        var frame = HeatMap.Frame(
            table: table, from: 0, until: until, measure: .time, rows: rows, columns: 3_000)
        frame.part = part
        return frame
    }

    /// Within the second minute another node comes to lead the lower keys.
    @Test func aNodeIsShownWithWhatItServedThen() {
        var minute = HeatMinute()
        var history = HeatHistory()
        let (lower, upper) = (Self.shard(1, "a", "m"), Self.shard(2, "m", nil))
        let told: [[(UInt32, Shard, UInt64)]] = [
            [(1, lower, 10), (2, upper, 5)], [(1, lower, 3), (2, lower, 4), (2, upper, 5)],
            [(2, lower, 9)], [],
        ]
        for (number, reports) in told.enumerated() {
            let second = UInt64(number + 1) * 60
            let count = minute.advance(to: second * 1_000, now: Instant.origin + .seconds(second)) {
                _ in Self.orders
            }
            if let count { history.add(count) }
            for (node, shard, time) in reports {
                minute.add(Heat(time: time), to: shard, of: .node(NodeID(node)))
            }
        }
        func amounts(_ node: UInt32?) -> [[UInt64]] {
            HeatMap(history, Self.frame(node.map { .node(NodeID($0)) }, until: 4)).rows.map(
                \.amounts)
        }
        #expect(amounts(nil) == [[10, 7, 9], [5, 5, 0]])
        #expect(amounts(1) == [[10, 3, 0]])
        #expect(amounts(2) == [[0, 4, 9], [5, 5, 0]])
        #expect(amounts(3).isEmpty)
    }

    /// Each keeps its sum, or is not known: never is it shown with less.
    @Test(arguments: HeatPart.Kind.allCases, [3, 200, 300] as [UInt32])
    func theLoadOfPartsIsBounded(kind: HeatPart.Kind, parts: UInt32) {
        let told = (0..<UInt32(3_000)).map { number in
            (
                part: Self.part(kind, number % parts + 1),
                cell: Self.cell(
                    "k\(10_000 + number)", "k\(10_001 + number)", table: number % 2 + 1,
                    reads: 1 << 20, time: 1 << 20 + UInt64(number))
            )
        }
        let column = PartsColumn(kind, of: Self.count(1, told))
        var writer = ByteWriter()
        column.encode(into: &writer)
        #expect(writer.count <= PartsColumn.bytesMax + 13)
        var known = 0
        for part in (1...parts).map({ Self.part(kind, $0) }) {
            guard let cells = column.cells(of: part)?.cells else { continue }
            known += 1
            #expect(cells.sum == told.filter { $0.part == part }.map(\.cell).sum)
        }
        #expect(known == min(Int(parts), kind.countMax))
    }

    @Test func longNamesLeaveRoomForTheBusiest() {
        let parts = (1...64).map { HeatPart.client("\($0)" + String(repeating: "é", count: 200)) }
        let told = parts.enumerated().map { ($1, Self.cell("", nil, time: UInt64(100 - $0))) }
        let column = PartsColumn(.clients, of: Self.count(1, told))
        let times = parts.map { column.cells(of: $0)?.cells.sum.time }
        #expect(times == (86...100).reversed() + [UInt64?](repeating: nil, count: 49))
    }

    @Test(arguments: HeatPart.Kind.allCases)
    func partsAreKeptForADay(kind: HeatPart.Kind) {
        var history = HeatHistory()
        let told = [(Self.part(kind, 1), Self.cell("", nil, time: 1))]
        for minute in 1...Self.day + 5 {
            history.add(.parts(PartsColumn(kind, of: Self.count(minute, told))))
        }
        history.add(.parts(PartsColumn(kind, of: Self.count(2, []))), now: Self.day + 5)
        #expect(history.columns(of: kind).map(\.start) == Array(6...Self.day + 5))
    }

    @Test(arguments: HeatPart.Kind.allCases)
    func damagedColumnsOfPartsDoNoHarm(kind: HeatPart.Kind) {
        var world = HeatWorld(seed: 1, tables: 2)
        for _ in 0..<10 { world.change() }
        var writer = ByteWriter()
        let told = world.cells().enumerated().map { (Self.part(kind, UInt32($0 % 2 + 1)), $1) }
        HeatRecord.parts(PartsColumn(kind, of: Self.count(15, told))).encode(into: &writer)
        var refused = 0
        for _ in 0..<2_000 {
            var bytes = writer.bytes
            bytes[Int(world.random.below(UInt64(bytes.count)))] = UInt8(world.random.below(256))
            let read = try? ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try HeatRecord(from: &reader)
            }
            var history = HeatHistory()
            if let read { history.add(read) } else { refused += 1 }
            let frame = Self.frame(Self.part(kind, 1), until: 20, rows: 3)
            #expect(HeatMap(history, frame).rows.count <= 3)
        }
        #expect(refused > 0)
    }

    @Test func aClientIsShownWithItsOwnLoadAndCountsOnceInThatOfAll() throws {
        var minute = HeatMinute()
        _ = minute.advance(to: 60_000, now: .origin) { _ in nil }
        let (lower, upper) = (Self.shard(1, "a", "m"), Self.shard(2, "m", nil))
        for (time, shard, part) in [
            (10, lower, .node(NodeID(1))), (5, upper, .node(NodeID(1))),
            (4, lower, .client("cart")), (5, upper, .client("cart")),
            (6, lower, .client("anna")), (2, nil, .client("anna")),
        ] as [(UInt64, Shard?, HeatPart)] {
            minute.add(Heat(time: time), to: shard, of: part)
        }
        let count = minute.advance(to: 120_000, now: .origin + .seconds(60)) { _ in Self.orders }
        var history = HeatHistory()
        history.add(try #require(count))
        func amounts(_ client: String?, _ table: String? = nil) -> [[UInt64]] {
            HeatMap(history, Self.frame(client.map { .client($0) }, table: table, until: 2)).rows
                .map(\.amounts)
        }
        #expect(amounts(nil) == [[10], [5]] && amounts("cart") == [[4], [5]])
        #expect(amounts("anna") == [[2], [6]], "with what was of a shard that is gone")
        #expect(amounts("cart", "events").isEmpty && amounts("nobody").isEmpty)
        #expect(history.knows(client: "anna") && !history.knows(client: "ann"))
    }

    /// One that stood in no column, and one that a controller has read from its file long after its last column.
    @Test(arguments: [false, true])
    func aTableIsForgottenWithItsTime(hasColumn: Bool) {
        var history = HeatHistory()
        history.add(.table(Self.orders), now: hasColumn ? 40_000 : 15)
        let cells = hasColumn ? [Self.cell("", nil, time: 1)] : []
        history.add(.column(HeatColumn(start: 15, minutes: 15, seconds: 900, cells)), now: 30)
        for quarter in 2...UInt32(HeatHistory.quartersMax + 1) {
            #expect(history.table(Self.orders.id) == Self.orders)
            history.add(.column(HeatColumn(start: quarter * 15, minutes: 15, seconds: 900, [])))
        }
        #expect(history.table(Self.orders.id) == nil)
    }

    // MARK: Slow requests

    @Test func slowRequestsStandAtTheirKeys() {
        let told: [(UInt32, HeatTable?, String)] = [
            (5, Self.orders, "x"), (5, Self.orders, "m"), (6, Self.orders, "z"),
            (6, Self.orders, "b"),
            (7, Self.orders, ""), (7, nil, "k"), (9, Self.orders, "too late"),
        ]
        let requests = told.map { HeatMap.SlowRequest(minute: $0, table: $1, key: Bytes($2.utf8)) }
        let shards = [Self.shard(7, "m", nil), Self.shard(8, "", "m")]
        let map = HeatMap(requests, shards: shards, Self.frame(until: 8))
        #expect(map.rows.map(\.table.rawValue) == [0, 1, 1, 1])
        #expect(map.rows.map(\.range) == [.all, .all, shards[1].range, shards[0].range])
        #expect(map.rows.map(\.amounts) == [[0, 0, 1], [0, 0, 1], [0, 1, 0], [2, 1, 0]])
        let few = HeatMap(requests, shards: shards, Self.frame(until: 8, rows: 2))
        #expect(few.rows.map(\.amounts) == [[0, 1, 2], [2, 1, 0]])
        #expect(HeatMap(requests, shards: shards, Self.frame(until: 5)).columns.isEmpty)
    }

    @Test func theBeginningOfAKeyTellsNothingOfItsHash() {
        let table = HeatTable(id: TableID(1), name: "carts", partitioning: .hash(virtualRanges: 64))
        let keys = [63, 64].map {
            HeatMap.SlowRequest(minute: 0, table: table, key: Bytes(repeating: 7, count: $0)).key
        }
        #expect(keys.map { $0?.count } == [65, nil])
    }

    // MARK: The minute that runs

    private static func shard(_ id: UInt32, _ from: String, _ to: String?) -> Shard {
        Shard(
            id: ShardID(id), table: TableID(1),
            range: KeyRange(start: Bytes(from.utf8), end: to.map { Bytes($0.utf8) }),
            group: GroupID(1), epoch: Epoch(1), state: .active)
    }

    @Test func shardsWithoutRoomCountForTheirNode() throws {
        var minute = HeatMinute()
        _ = minute.advance(to: 60_000, now: .origin) { _ in nil }
        for id in 1...UInt32(HeatMinute.shardsMax) {
            minute.add(Heat(time: 1), to: Self.shard(id, "a", "b"), of: .node(NodeID(1)))
        }
        minute.add(Heat(time: 7), to: Self.shard(1 << 20, "b", nil), of: .node(NodeID(2)))
        let told = minute.advance(to: 75_000, now: .origin) { _ in nil }
        let count = try #require(told)
        #expect(
            count.parts.last?.part == .node(NodeID(2))
                && count.cells.last == Self.cell("", nil, table: 0, time: 7))
    }

    @Test func aMinuteIsToldFourTimes() throws {
        var minute = HeatMinute()
        let table = HeatTable(id: TableID(1), name: "orders", partitioning: .range)
        func told(at second: UInt64) -> HeatCount? {
            minute.advance(
                to: 6_000_000 + second * 1_000, now: Instant.origin + .seconds(second)
            ) { $0 == table.id ? table : nil }
        }
        #expect(told(at: 1) == nil)
        minute.add(Heat(reads: 5), to: Self.shard(3, "a", "z"), of: .node(NodeID(1)))
        #expect(told(at: 14) == nil)
        let first = try #require(told(at: 15))
        #expect(first.minute == 100 && first.seconds == 14 && first.tables == [table])
        #expect(first.cells == [Self.cell("a", "z", reads: 5, time: 0)])
        #expect(told(at: 16) == nil)
        // It was cut meanwhile.
        minute.add(Heat(reads: 2), to: Self.shard(3, "a", "m"), of: .node(NodeID(1)))
        #expect(told(at: 31)?.cells == [Self.cell("a", "m", reads: 7, time: 0)])
        #expect(told(at: 46)?.seconds == 45)
        let last = try #require(told(at: 60))
        #expect(last.minute == 100 && last.seconds == 59)
        let next = try #require(told(at: 75))
        #expect(next.minute == 101 && next.seconds == 15 && next.cells.isEmpty)
    }
}
