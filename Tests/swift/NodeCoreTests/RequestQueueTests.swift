import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

/// A leader's queue beside its log, and what each client was told. A record's value is the number of the write.
private struct QueueModel {
    enum Ending: Equatable {
        case done
        /// A read was answered with the write that it saw, 0 for none.
        case saw(UInt64)
        /// May be repeated.
        case refused
        case unknown
    }

    var queue = RequestQueue()
    var term = Term(1)
    var lastIndex = LogIndex(0)
    /// Logged by this leader and not applied.
    var log: [(position: LogPosition, payload: Bytes)] = []
    var engine: [UInt64: UInt64] = [:]
    /// The last write of each key that was taken, and not refused.
    var newest: [UInt64: UInt64] = [:]
    /// What each read has to see.
    var expected: [UInt64: UInt64] = [:]
    var endings: [UInt64: Ending] = [:]
    var taken: UInt64 = 0
    var ridden = 0

    /// Few slots are met by few keys, and some by two.
    static func hash(_ key: UInt64) -> UInt64 { key / 2 }

    mutating func end(_ request: UInt64, _ ending: Ending) {
        #expect(endings[request] == nil, "request \(request) ends twice")
        endings[request] = ending
    }

    mutating func request(_ code: OperationCode, key: UInt64) {
        taken += 1
        let number = taken
        let waiter = Waiter(slot: 0, generation: 1, token: number)
        var writer = ByteWriter()
        withUnsafeBytes(of: key) { key in
            withUnsafeBytes(of: number) { value in
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(1), epoch: Epoch(1), code: code, key: key,
                    value: value)
            }
        }
        writer.bytes.withUnsafeBytes { operation in
            if code == .put {
                let isTaken = queue.write(operation, keyHash: Self.hash(key), waiter)
                #expect(isTaken)
                newest[key] = number
                return
            }
            expected[number] = newest[key] ?? 0
            switch queue.read(operation, keyHash: Self.hash(key), presentBytes: 8, waiter) {
            case .now: end(number, .saw(engine[key] ?? 0))
            case .taken: ridden += 1
            case .full: Issue.record("answers of a few bytes are too many")
            }
        }
    }

    mutating func propose() {
        let first = LogPosition(index: lastIndex.next(), term: term)
        for index in queue.unlogged.indices {
            lastIndex = lastIndex.next()
            let base = Sequencer(time: lastIndex.rawValue, counter: 0, node: NodeID(1))
            let payload = queue.takePayload(of: index, base: base)
            log.append((LogPosition(index: lastIndex, term: term), payload))
        }
        queue.didLog(from: first, at: .origin)
        #expect(!queue.hasUnlogged && queue.unloggedBytes == 0)
    }

    /// The next entry is applied, as a replica does it.
    mutating func apply() throws {
        guard !log.isEmpty else { return }
        let entry = log.removeFirst()
        let settlement = queue.settle(entry.position)
        #expect(settlement.replaced.isEmpty && settlement.unknown.isEmpty)
        let batch = try #require(settlement.applied)
        try entry.payload.withUnsafeBytes { payload in
            var commands = try CommandBatch(payload)
            #expect(Int(commands.count) == batch.count)
            #expect(commands.base.time == entry.position.index.rawValue)
            for index in 0...batch.count {
                for read in batch.reads where read.index == index { serve(read) }
                guard index < batch.count else { break }
                guard case .write(let operation) = try commands.next() else {
                    Issue.record("a write became something else")
                    continue
                }
                engine[operation.key.loadUnaligned(as: UInt64.self)] =
                    operation.value.loadUnaligned(as: UInt64.self)
                end(batch.waiters[index].token, .done)
            }
        }
    }

    private mutating func serve(_ read: RequestQueue.Read) {
        read.operation.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            guard let operation = try? ClientOperation(from: &reader) else {
                Issue.record("the operation of a read was lost")
                return
            }
            let key = operation.key.loadUnaligned(as: UInt64.self)
            end(read.waiter.token, .saw(engine[key] ?? 0))
        }
    }

    mutating func end(_ batches: [RequestQueue.Batch], _ ending: Ending) {
        for batch in batches {
            for waiter in batch.waiters { end(waiter.token, ending) }
            for read in batch.reads { end(read.waiter.token, .refused) }
        }
    }

    /// Another replica led for a term: of what was logged here it commits the first `kept` entries and
    /// has others in the place of the rest. Then this one leads again.
    mutating func loseLeadership(keeping kept: Int, passedOver: Bool) throws {
        end(queue.removeUnlogged(), .refused)
        for _ in 0..<min(kept, log.count) { try apply() }
        let isCertain = !passedOver || log.isEmpty
        // Of the next leader's entries a snapshot may bring the first ones.
        let first = log.first?.position.index ?? lastIndex.next()
        let next = isCertain ? first : LogIndex(lastIndex.rawValue + 1)
        let settlement = queue.settle(LogPosition(index: next, term: Term(term.rawValue + 1)))
        #expect(settlement.applied == nil)
        #expect(isCertain ? settlement.unknown.isEmpty : settlement.replaced.isEmpty)
        end(settlement.replaced, .refused)
        end(settlement.unknown, .unknown)
        #expect(queue.isEmpty)
        log.removeAll()
        lastIndex = next
        term = Term(term.rawValue + 2)
        newest = engine
    }
}

@Suite struct RequestQueueTests {
    /// Whatever becomes of the leadership: each request ends once, and a read that is answered has seen
    /// the last write before it and none behind it.
    @Test(arguments: 1...30 as ClosedRange<UInt64>)
    func aReadAnswersAsOfItsPlace(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var model = QueueModel()
        for _ in 0..<3_000 {
            switch random.below(20) {
            case 0...6: model.request(.put, key: random.below(8))
            case 7...13: model.request(.get, key: random.below(8))
            case 14...15: model.propose()
            case 16...18: try model.apply()
            default:
                guard random.chance(1, in: 10) else { continue }
                try model.loseLeadership(
                    keeping: Int(random.below(4)), passedOver: random.chance(1, in: 2))
            }
        }
        model.propose()
        while !model.log.isEmpty { try model.apply() }
        #expect(model.queue.isEmpty)
        #expect(model.endings.count == Int(model.taken))
        #expect(model.ridden > 100)
        for (read, value) in model.expected {
            guard case .saw(let seen) = model.endings[read] else { continue }
            #expect(seen == value, "read \(read) with seed \(seed)")
        }
    }

    @Test func aLargeTurnMakesSeveralEntries() {
        var queue = RequestQueue()
        let operation = Bytes(repeating: 1, count: 100 << 10)
        for token in 1...5 as ClosedRange<UInt64> {
            let isTaken = operation.withUnsafeBytes {
                queue.write($0, keyHash: token, Waiter(slot: 0, generation: 1, token: token))
            }
            #expect(isTaken)
        }
        #expect(queue.unlogged.map(\.count) == [2, 2, 1])
        #expect(queue.unloggedBytes == 5 * operation.count)
    }

    @Test func aFullQueueRefusesOnlyTheUserThatFilledIt() {
        var queue = RequestQueue()
        let operation = Bytes(repeating: 1, count: 1 << 20)
        func write(as position: Int) -> Bool {
            let waiter = Waiter(slot: 0, generation: 1, token: 1, user: UserTag(position: position))
            return operation.withUnsafeBytes { queue.write($0, keyHash: nil, waiter) }
        }
        #expect((0..<70).count { _ in write(as: 1) } == 64)
        #expect(write(as: 2) && !write(as: 1))
        _ = queue.removeUnlogged()
        #expect(write(as: 1))
    }

    /// A mark is an entry of its own only where nobody writes.
    @Test func marksAreEntriesWithoutOperations() throws {
        var queue = RequestQueue()
        let base = Sequencer(time: 7, counter: 0, node: NodeID(1))
        func payload() throws -> (count: UInt32, last: Sequencer) {
            let payload = queue.takePayload(of: queue.unlogged.startIndex, base: base)
            return try payload.withUnsafeBytes {
                let batch = try CommandBatch($0)
                return (batch.count, batch.last)
            }
        }
        queue.mark()
        queue.mark()
        #expect(queue.unlogged.map(\.count) == [0])
        let mark = try payload()
        #expect(mark == (0, base))
        let position = LogPosition(index: LogIndex(1), term: Term(1))
        queue.didLog(from: position, at: .origin)
        let applied = queue.settle(position).applied
        #expect(applied?.waiters.isEmpty == true && queue.isEmpty)

        queue.mark()
        _ = Bytes([1]).withUnsafeBytes {
            queue.write($0, keyHash: nil, Waiter(slot: 0, generation: 1, token: 1))
        }
        queue.mark()
        #expect(queue.unlogged.map(\.count) == [1])
        let written = try payload()
        #expect(written == (1, base))
    }

    /// Not sooner: who hears of it takes the commit index of the next report for the place of the mark.
    @Test func whoAsksForAMarkIsSettledWithItsEntry() {
        var queue = RequestQueue()
        func ask(_ token: UInt64) {
            queue.mark(Waiter(slot: Waiter.commandSlot, generation: 1, token: token))
        }
        ask(1)
        ask(2)
        let position = LogPosition(index: LogIndex(1), term: Term(1))
        queue.didLog(from: position, at: .origin)
        ask(3)
        let (applied, unlogged) = (queue.settle(position).applied, queue.removeUnlogged())
        #expect(applied?.marks.map(\.token) == [1, 2] && applied?.count == 0)
        #expect(unlogged.flatMap(\.marks).map(\.token) == [3])
    }

    @Test func commandsAreKnownUntilTheyAreApplied() {
        var queue = RequestQueue()
        func write(slot: Int32) {
            _ = Bytes([1]).withUnsafeBytes {
                queue.write($0, keyHash: nil, Waiter(slot: slot, generation: 1, token: 1))
            }
        }
        write(slot: 0)
        #expect(!queue.hasCommands)
        write(slot: Waiter.commandSlot)
        #expect(queue.hasCommands)
        let position = LogPosition(index: LogIndex(1), term: Term(1))
        queue.didLog(from: position, at: .origin)
        #expect(queue.hasCommands)
        _ = queue.settle(position)
        #expect(!queue.hasCommands)
    }

    private struct Told: Equatable {
        var token: UInt64
        var counter: UInt32
    }

    /// Writes of a turn, logged at `start` as one entry behind `index`.
    private func log(
        _ acks: [WriteAcks], slot: Int32 = 0, in queue: inout RequestQueue, at index: UInt64,
        _ start: Instant = .origin
    ) {
        for (number, acks) in acks.enumerated() {
            let waiter = Waiter(
                slot: slot, generation: 1, token: UInt64(number) + 10 * index, acks: acks)
            _ = Bytes([1]).withUnsafeBytes { queue.write($0, keyHash: nil, waiter) }
        }
        _ = queue.takePayload(
            of: queue.unlogged.startIndex, base: Sequencer(time: index, counter: 0, node: NodeID(1))
        )
        queue.didLog(from: LogPosition(index: LogIndex(index), term: Term(1)), at: start)
    }

    private func takeAlone(
        _ queue: inout RequestQueue, through index: UInt64, term: UInt64 = 1, committed: UInt64 = 0,
        at now: Instant = .origin
    ) -> [Told] {
        queue.takeAlone(
            through: LogPosition(index: LogIndex(index), term: Term(term)),
            committed: LogIndex(committed), lagMax: .milliseconds(250), at: now
        ).map { Told(token: $0.waiter.token, counter: $0.sequencer.counter) }
    }

    @Test func aLeaderAnswersAloneWhatItsDiskHasAndOnce() throws {
        var queue = RequestQueue()
        log([.leader, .majority, .leader, .all], in: &queue, at: 1)
        log([.leader], in: &queue, at: 2)
        #expect(takeAlone(&queue, through: 0) == [])
        #expect(takeAlone(&queue, through: 1, term: 2) == [], "another one's log")
        #expect(
            takeAlone(&queue, through: 1) == [
                Told(token: 10, counter: 0), Told(token: 12, counter: 2),
            ])
        #expect(takeAlone(&queue, through: 1) == [])
        #expect(takeAlone(&queue, through: 2) == [Told(token: 20, counter: 0)])
        #expect(!queue.hasAlone)
        // Their routers hear once more.
        let applied = queue.settle(LogPosition(index: LogIndex(1), term: Term(1))).applied
        #expect(try #require(applied).waiters.map(\.isAcknowledged) == [true, false, true, false])
    }

    /// Else the next leader might answer the read with a write that came behind it.
    @Test func readsAreAnsweredBeforeTheWritesBehindThem() {
        var queue = RequestQueue()
        func write(_ token: UInt64) {
            let waiter = Waiter(slot: 0, generation: 1, token: token, acks: .leader)
            _ = Bytes([1]).withUnsafeBytes { queue.write($0, keyHash: 5, waiter) }
        }
        write(1)
        let place = Bytes([2]).withUnsafeBytes {
            queue.read(
                $0, keyHash: 5, presentBytes: 0, Waiter(slot: 0, generation: 1, token: 2))
        }
        #expect(place == .taken)
        write(3)
        let start = LogPosition(index: LogIndex(1), term: Term(1))
        queue.didLog(from: start, at: .origin)
        log([.leader], in: &queue, at: 2)
        #expect(takeAlone(&queue, through: 2).map(\.token) == [1])
        #expect(takeAlone(&queue, through: 2) == [] && queue.hasAlone)
        _ = queue.settle(start)
        #expect(takeAlone(&queue, through: 2).map(\.token) == [20])
    }

    @Test func aLeaderAnswersNothingAloneThatMayBeLostForLonger() {
        var queue = RequestQueue()
        log([.leader], in: &queue, at: 1)
        log([.leader], in: &queue, at: 2, .origin + .milliseconds(200))
        #expect(takeAlone(&queue, through: 2, committed: 2) == [], "they are applied in this turn")
        let late = Instant.origin + .milliseconds(251)
        #expect(takeAlone(&queue, through: 2, at: late) == [], "no majority has the oldest")
        _ = queue.settle(LogPosition(index: LogIndex(1), term: Term(1)))
        #expect(takeAlone(&queue, through: 2, at: late) == [Told(token: 20, counter: 0)])
        // A command may give the shard away.
        log([.majority], slot: Waiter.commandSlot, in: &queue, at: 3)
        log([.leader], in: &queue, at: 4)
        #expect(takeAlone(&queue, through: 4) == [])
        for index in 2...3 as ClosedRange<UInt64> {
            _ = queue.settle(LogPosition(index: LogIndex(index), term: Term(1)))
        }
        #expect(takeAlone(&queue, through: 4) == [], "it was admitted under the old epoch")
        log([.leader], in: &queue, at: 5)
        #expect(takeAlone(&queue, through: 5) == [], "it would overtake a write that is retried")
        _ = queue.settle(LogPosition(index: LogIndex(4), term: Term(1)))
        #expect(takeAlone(&queue, through: 5) == [Told(token: 50, counter: 0)])
        log([.leader], in: &queue, at: 6)
        _ = queue.removeLogged()
        #expect(!queue.hasAlone)
    }

    @Test func aWriteAdmittedBeforeACommandWasAppliedIsNotAnsweredAloneWhenLoggedLater() {
        var queue = RequestQueue()
        log([.majority], slot: Waiter.commandSlot, in: &queue, at: 1)
        let waiter = Waiter(slot: 0, generation: 1, token: 1, acks: .leader)
        _ = Bytes([1]).withUnsafeBytes { queue.write($0, keyHash: 5, waiter) }
        _ = queue.settle(LogPosition(index: LogIndex(1), term: Term(1)))
        log([], in: &queue, at: 2)
        #expect(takeAlone(&queue, through: 2) == [])
    }

    /// As during a leader transfer, which refuses writes and serves reads.
    @Test func aReadWaitsForALoggedWriteAfterALaterWriteWasRefused() {
        var queue = RequestQueue()
        let waiter = Waiter(slot: 0, generation: 1, token: 1)
        _ = Bytes([1]).withUnsafeBytes { queue.write($0, keyHash: 5, waiter) }
        log([], in: &queue, at: 1)
        _ = Bytes([2]).withUnsafeBytes { queue.write($0, keyHash: 5, waiter) }
        #expect(queue.removeUnlogged().count == 1)
        #expect(queue.isWritten(5) && !queue.willWrite(5) && !queue.isWritten(6))
        let place = Bytes([3]).withUnsafeBytes {
            queue.read($0, keyHash: 5, presentBytes: 0, waiter)
        }
        #expect(place == .taken)
        let applied = queue.settle(LogPosition(index: LogIndex(1), term: Term(1))).applied
        #expect(applied?.reads.map(\.index) == [1])
    }

    @Test func moreThanTheBoundIsNotTaken() {
        var queue = RequestQueue()
        let operation = Bytes(repeating: 1, count: 1 << 20)
        func write() -> Bool {
            operation.withUnsafeBytes { queue.write($0, keyHash: nil, .noOne) }
        }
        for _ in 0..<64 { #expect(write()) }
        #expect(!write())
        #expect(queue.removeUnlogged().count == 64)
        #expect(write())
    }

    @Test func largeAnswersDoNotRideInAnyNumber() {
        var queue = RequestQueue()
        let waiter = Waiter(slot: 0, generation: 1, token: 1)
        let (write, read) = (Bytes(repeating: 1, count: 1 << 20), Bytes(repeating: 1, count: 24))
        func take() -> RequestQueue.ReadOrder {
            read.withUnsafeBytes { queue.read($0, keyHash: 1, presentBytes: 0, waiter) }
        }
        #expect(take() == .now)
        _ = write.withUnsafeBytes { queue.write($0, keyHash: 1, waiter) }
        for _ in 0..<4 { #expect(take() == .taken) }
        #expect(take() == .full)
        queue.didLog(from: LogPosition(index: LogIndex(1), term: Term(1)), at: .origin)
        #expect(take() == .full)
        _ = queue.settle(LogPosition(index: LogIndex(1), term: Term(1)))
        #expect(take() == .now)
    }

    /// What is in front of a read may refuse to write, or leave what a batch before has written.
    @Test func aSmallWriteDoesNotMakeTheAnswersSmall() {
        let waiter = Waiter(slot: 0, generation: 1, token: 1)
        let (small, large) = (Bytes(repeating: 1, count: 24), Bytes(repeating: 1, count: 1 << 20))
        for isApplied in [true, false] {
            var queue = RequestQueue()
            func write(_ operation: Bytes) {
                _ = operation.withUnsafeBytes { queue.write($0, keyHash: 1, waiter) }
            }
            func read() -> RequestQueue.ReadOrder {
                small.withUnsafeBytes {
                    queue.read(
                        $0, keyHash: 1, presentBytes: isApplied ? large.count : 0, waiter)
                }
            }
            if !isApplied { write(large) }
            queue.didLog(from: LogPosition(index: LogIndex(1), term: Term(1)), at: .origin)
            write(small)
            for _ in 0..<4 { #expect(read() == .taken) }
            #expect(read() == .full)
        }
    }

    /// A key that is written without a break.
    @Test func aLargeWriteThatIsDoneBoundsNoReads() {
        var queue = RequestQueue()
        let waiter = Waiter(slot: 0, generation: 1, token: 1)
        for index in 1...5 as ClosedRange<UInt64> {
            let operation = Bytes(repeating: 1, count: index == 1 ? 1 << 20 : 24)
            _ = operation.withUnsafeBytes { queue.write($0, keyHash: 1, waiter) }
            queue.didLog(from: LogPosition(index: LogIndex(index), term: Term(1)), at: .origin)
            // The one before is applied when this one is under way.
            _ = queue.settle(LogPosition(index: LogIndex(index - 1), term: Term(1)))
            #expect(queue.isWritten(1))
        }
        for _ in 0..<1_000 {
            let place = Bytes(repeating: 1, count: 24).withUnsafeBytes {
                queue.read($0, keyHash: 1, presentBytes: 24, waiter)
            }
            #expect(place == .taken)
        }
    }

    private func update(
        _ queue: inout RequestQueue, _ key: UInt64, present: Int, growth: Int = 1,
        answersValue: Bool = false
    ) -> RequestQueue.UpdateResult {
        var demand = WriteDemand()
        (demand.growth, demand.answersValue) = (growth, answersValue)
        return Bytes(repeating: 1, count: 24).withUnsafeBytes {
            queue.update(
                $0, [.init(keyHash: key, presentBytes: present, demand: demand)],
                Waiter(slot: 0, generation: 1, token: 1))
        }
    }

    /// What applying an entry reads and writes is bounded, not only its bytes.
    @Test func updatesOfLargeRecordsAreInEntriesOfTheirOwn() {
        var queue = RequestQueue()
        for key in 1...3 as ClosedRange<UInt64> {
            #expect(update(&queue, key, present: 1 << 20) == .taken)
        }
        for key in 4...1_000 as ClosedRange<UInt64> {
            #expect(update(&queue, key, present: 20) == .taken)
        }
        #expect(queue.unlogged.map(\.count) == [1, 1, 1, 256, 256, 256, 229])
    }

    /// A few bytes that ask for a large value each would fill the memory.
    @Test func updatesThatAnswerLargeValuesComeAgain() {
        var queue = RequestQueue()
        for key in 1...4 as ClosedRange<UInt64> {
            #expect(update(&queue, key, present: 1 << 20, answersValue: true) == .taken)
        }
        #expect(update(&queue, 5, present: 1 << 20, answersValue: true) == .full)
        #expect(update(&queue, 5, present: 1 << 20) == .taken)
        queue.didLog(from: LogPosition(index: LogIndex(1), term: Term(1)), at: .origin)
        #expect(update(&queue, 5, present: 1 << 20, answersValue: true) == .full)
        _ = queue.settle(LogPosition(index: LogIndex(1), term: Term(1)))
        #expect(update(&queue, 5, present: 1 << 20, answersValue: true) == .taken)
    }

    /// The record grows with each update that is under way, whatever it is now.
    @Test func readsBehindUpdatesCountWhatTheyMayAnswer() {
        var queue = RequestQueue()
        for _ in 0..<16 { #expect(update(&queue, 1, present: 0, growth: 64 << 10) == .taken) }
        func read() -> RequestQueue.ReadOrder {
            Bytes(repeating: 1, count: 24).withUnsafeBytes {
                queue.read(
                    $0, keyHash: 1, presentBytes: 0, Waiter(slot: 0, generation: 1, token: 1))
            }
        }
        for _ in 0..<4 { #expect(read() == .taken) }
        #expect(read() == .full)
    }

    /// A counter, or a hash whose fields are written again and again, without a break.
    @Test func recordsOfManyUpdatesStaySmall() {
        for isWrittenAnew in [true, false] {
            var queue = RequestQueue()
            for index in 1...3_000 as ClosedRange<UInt64> {
                for _ in 0..<10 {
                    var demand = WriteDemand()
                    if isWrittenAnew { demand.written = 24 } else { demand.growth = 24 }
                    let place = Bytes(repeating: 1, count: 24).withUnsafeBytes {
                        queue.update(
                            $0, [.init(keyHash: 1, presentBytes: 40, demand: demand)],
                            Waiter(slot: 0, generation: 1, token: 1))
                    }
                    #expect(place == .taken)
                }
                #expect(queue.unlogged.count == 1, "turn \(index)")
                queue.didLog(from: LogPosition(index: LogIndex(index), term: Term(1)), at: .origin)
                // The one before is applied when this one is under way.
                _ = queue.settle(LogPosition(index: LogIndex(index - 1), term: Term(1)))
                #expect(queue.isWritten(1))
            }
        }
    }

    @Test func theNextEntryIsKnownFromThoseUnderWay() {
        var queue = RequestQueue()
        #expect(!queue.willWrite(1))
        #expect(update(&queue, 1, present: 0) == .taken)
        #expect(queue.willWrite(1) && !queue.willWrite(2))
        queue.didLog(from: LogPosition(index: LogIndex(1), term: Term(1)), at: .origin)
        #expect(!queue.willWrite(1) && queue.isWritten(1))
    }

    @Test func manySmallWritesMakeSeveralEntries() {
        var queue = RequestQueue()
        for token in 0...UInt64(2 * RequestQueue.entryOperationsMax) {
            _ = Bytes([1]).withUnsafeBytes {
                queue.write($0, keyHash: nil, Waiter(slot: 0, generation: 1, token: token))
            }
        }
        #expect(queue.unlogged.map(\.count) == [256, 256, 1])
    }

    @Test func aTransactionCountsForAllItsRecords() {
        var queue = RequestQueue()
        for records in [1, 200, 55, 1, 257, 1, 4_096, 4_096] {
            _ = Bytes([1]).withUnsafeBytes {
                queue.update($0, [], Waiter(slot: 0, generation: 1, token: 1), recordCount: records)
            }
        }
        #expect(queue.unlogged.map(\.count) == [3, 1, 1, 1, 1, 1])
    }

    /// Entries of an older term at the same place in the log replace it too.
    @Test func whatAnotherLeadersEntryReplacedMayBeRepeated() {
        var queue = RequestQueue()
        let operation = Bytes(repeating: 1, count: RequestQueue.entryBytes)
        for token in 1...3 as ClosedRange<UInt64> {
            _ = operation.withUnsafeBytes {
                queue.write($0, keyHash: nil, Waiter(slot: 0, generation: 1, token: token))
            }
        }
        queue.didLog(from: LogPosition(index: LogIndex(10), term: Term(7)), at: .origin)
        let first = queue.settle(LogPosition(index: LogIndex(10), term: Term(7)))
        #expect(first.applied?.waiters.map(\.token) == [1])
        let second = queue.settle(LogPosition(index: LogIndex(11), term: Term(6)))
        #expect(second.applied == nil && second.unknown.isEmpty)
        #expect(second.replaced.flatMap(\.waiters).map(\.token) == [2, 3])
    }
}

@Suite struct PostponedRequestsTests {
    @Test func onlyWhatIsForTheSameKeyWaitsBehindThem() throws {
        func withOperation<R>(
            _ code: OperationCode, _ key: Bytes, _ body: (ClientOperation) -> R
        ) throws -> R {
            var writer = ByteWriter()
            key.withUnsafeBytes {
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(1), epoch: Epoch(1), code: code, key: $0,
                    value: UnsafeRawBufferPointer(start: nil, count: 0))
            }
            return try writer.bytes.withUnsafeBytes {
                var reader = ByteReader($0)
                return body(try ClientOperation(from: &reader))
            }
        }
        var requests = PostponedRequests()
        #expect(try withOperation(.put, [1]) { !requests.precede($0) })
        for token in 1...3_000 as ClosedRange<UInt64> {
            let key: Bytes = [UInt8(token % 2)]
            try withOperation(.get, key) {
                requests.append($0, Waiter(slot: 0, generation: 1, token: token))
            }
        }
        #expect(try withOperation(.put, [1]) { requests.precede($0) })
        #expect(try withOperation(.put, [2]) { !requests.precede($0) })
        for token in 1...2_999 as ClosedRange<UInt64> {
            #expect(requests.first?.waiter.token == token)
            requests.removeFirst()
        }
        #expect(try withOperation(.put, [1]) { !requests.precede($0) })
        #expect(try withOperation(.put, [0]) { requests.precede($0) })
        requests.removeFirst()
        #expect(requests.isEmpty && requests.first == nil)
        #expect(try withOperation(.put, [0]) { !requests.precede($0) })
    }

    @Test func whatCameEarlierGoesInFront() {
        var writer = ByteWriter()
        Bytes([1]).withUnsafeBytes {
            writer.writeOperation(
                group: GroupID(1), shard: ShardID(1), epoch: Epoch(1), code: .put, key: $0,
                value: $0)
        }
        var requests = PostponedRequests()
        let tokens: ClosedRange<UInt64> = 1...3_000
        for token in tokens.reversed() {
            requests.prepend(writer.bytes, Waiter(slot: 0, generation: 1, token: token))
        }
        for token in tokens {
            #expect(requests.first?.waiter.token == token)
            requests.removeFirst()
        }
        #expect(requests.isEmpty)
    }

    @Test func whatWasImportedIsAskedAgain() throws {
        var writer = ByteWriter()
        Bytes([1]).withUnsafeBytes {
            writer.writeOperation(
                group: GroupID(1), shard: ShardID(1), epoch: Epoch(1), code: .put,
                flags: [.wantsPrevious, .previousImported], key: $0, value: $0)
        }
        var requests = PostponedRequests()
        try writer.bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            requests.append(try ClientOperation(from: &reader), .noOne)
        }
        let kept = try #require(requests.first?.operation)
        let flags = try kept.withUnsafeBytes {
            var reader = ByteReader($0)
            return try ClientOperation(from: &reader).flags
        }
        #expect(flags == .wantsPrevious)
    }
}
