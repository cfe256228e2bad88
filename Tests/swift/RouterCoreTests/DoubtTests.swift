import KVBase
import NodeCore
import ShardCore
import Testing

@testable import RouterCore

/// Writes that the leader they were sent to does not answer.
@Suite struct DoubtTests {
    private func fixture() -> RouterFixture {
        var fixture = RouterFixture()
        fixture.router.numberWrites(as: 7)
        return fixture
    }

    @Test func aWriteWhoseLeaderDiedIsSentAgainWhenItNeverTookEffect() throws {
        var fixture = fixture()
        let answered = fixture.submit(.put, "b", "1")
        #expect(fixture.answer(fixture.flush()[0]).slot == answered)
        let write = fixture.submit(.put, "a", "2")
        let sent = fixture.flush()[0]
        #expect(sent.number == RequestNumber(router: 7, serial: 2, leaderTerm: 1))
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.takeFailures() == [:])
        fixture.announce(1, node: 2, term: 2)
        #expect(fixture.flush().isEmpty)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        #expect(node == NodeID(2) && inquiry.term == Term(2) && inquiry.router == 7)
        #expect(
            inquiry.writes == [WriteInquiry.Write(token: sent.token, serial: 2, after: 1)])
        #expect(fixture.answer(inquiry, from: node, [.unavailable]).map(\.write) == [.held])
        let again = fixture.flush()
        #expect(again.map(\.node) == [NodeID(2)] && again.map(\.key) == ["a"])
        #expect(again.first?.number == RequestNumber(router: 7, serial: 2, leaderTerm: 2))
        #expect(fixture.answer(again[0]).slot == write)
        fixture.announce(1, node: 2, term: 2)
        #expect(fixture.takeInquiries().isEmpty)
        #expect(fixture.router.pendingOperations == 0)
    }

    /// It names its shards, which are those of its group whoever leads.
    @Test func aTransactionIsSentAgainAsItWas() throws {
        var fixture = fixture()
        let slot = fixture.submit(.transact, "a", "all of it")
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        _ = fixture.answer(inquiry, from: node, [.unavailable])
        let again = fixture.flush()
        #expect(again.map(\.node) == [NodeID(2)] && again.map(\.value) == ["all of it"])
        #expect(again.first?.epoch == Epoch(1))
        #expect(again.first?.number == RequestNumber(router: 7, serial: 1, leaderTerm: 2))
        #expect(fixture.answer(again[0]).slot == slot)
    }

    @Test func aWriteThatTookEffectIsAnsweredByTheNextLeader() throws {
        var fixture = fixture()
        let write = fixture.submit(.put, "a", "1")
        let frozen = fixture.flush()[0]
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        #expect(fixture.answer(inquiry, from: node, [nil]).map(\.write.slot) == [write])
        // The old leader's answer comes late, and for a place that nobody else has got meanwhile.
        let next = fixture.submit(.put, "a", "2")
        let second = fixture.flush()[0]
        #expect(second.token != frozen.token)
        #expect(fixture.answer(frozen) == .dropped)
        #expect(fixture.answer(second).slot == next)
        #expect(fixture.router.pendingOperations == 0)
    }

    /// HGET k, HSET k to a leader that freezes: neither waits until it goes on.
    @Test func aReadAndTheWriteBehindItGoToTheNextLeaderInOrder() throws {
        var fixture = fixture()
        let read = fixture.submit(.get, "a")
        let write = fixture.submit(.put, "a", "1")
        _ = fixture.flush()
        fixture.announce(1, node: 2, term: 2)
        #expect(fixture.flush().isEmpty)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        _ = fixture.answer(inquiry, from: node, [.unavailable])
        let again = fixture.flush()
        #expect(again.map(\.code) == [.get, .put])
        #expect(fixture.answer(again[0]).slot == read)
        #expect(fixture.answer(again[1]).slot == write)
    }

    @Test func aReadInFrontOfAWriteThatTookEffectSeesWhatWasBefore() throws {
        var fixture = fixture()
        let read = fixture.submit(.get, "a")
        let write = fixture.submit(.put, "a", "1")
        let behind = fixture.submit(.get, "a")
        _ = fixture.flush()
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        let verdicts = fixture.answer(inquiry, from: node, [nil], hasPrevious: true)
        #expect(verdicts.map(\.write.slot) == [write])
        #expect(verdicts.flatMap(\.reads).map(\.slot) == [read])
        let again = fixture.flush()
        #expect(again.map(\.node) == [NodeID(2)] && again.map(\.code) == [.get])
        #expect(fixture.answer(again[0]).slot == behind)
    }

    /// The next leader would answer the read with what was written behind it.
    @Test func withoutWhatWasBeforeTheReadStaysWithTheOldLeader() throws {
        var fixture = fixture()
        let read = fixture.submit(.get, "a")
        let write = fixture.submit(.put, "a", "1")
        let seen = fixture.flush()
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        #expect(fixture.answer(inquiry, from: node, [nil]).map(\.write) == [.dropped])
        #expect(fixture.flush().isEmpty)
        #expect(fixture.answer(seen[0]).slot == read)
        #expect(fixture.answer(seen[1]).slot == write)
    }

    @Test func whatNobodyKnowsIsUnknownOnceTheConnectionIsLost() throws {
        var fixture = fixture()
        let lost = fixture.submit(.put, "a", "1")
        _ = fixture.flush()
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        // The old leader may go on and answer.
        #expect(fixture.answer(inquiry, from: node, [.unknownOutcome]).map(\.write) == [.dropped])
        #expect(fixture.takeFailures() == [:])
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 2, term: 2)
        let (_, again) = try #require(fixture.takeInquiries().first)
        _ = fixture.answer(again, from: node, [.unknownOutcome])
        #expect(fixture.takeFailures() == [lost: .unknownOutcome])
    }

    /// Repeated, it might see that write; and what was before the next one might be that write too.
    @Test func aReadInFrontOfAWriteThatNobodyKnowsOfEndsWithIt() throws {
        var fixture = fixture()
        let read = fixture.submit(.get, "a")
        let lost = fixture.submit(.put, "a", "1")
        let known = fixture.submit(.put, "a", "2")
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        let verdicts = fixture.answer(
            inquiry, from: node, [.unknownOutcome, nil], hasPrevious: true)
        #expect(verdicts.flatMap(\.reads).isEmpty && verdicts[1].write.slot == known)
        #expect(fixture.takeFailures() == [read: .unavailable, lost: .unknownOutcome])
        #expect(fixture.flush().isEmpty)
    }

    /// It may yet read what lies in the socket.
    @Test func aLeaderThatStillLeadsCannotTellOfWhatWasLostOnTheWay() {
        var fixture = fixture()
        let write = fixture.submit(.put, "a", "1")
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        #expect(fixture.takeFailures() == [:])
        fixture.router.nodeDidOpen(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 1, term: 1)
        #expect(fixture.takeInquiries().isEmpty)
        #expect(fixture.takeFailures() == [write: .unknownOutcome])
    }

    /// The first write may have been applied by the next leader before it led; what was before it, nobody knows.
    @Test func aReadIsNotAnsweredWithAWriteBehindIt() throws {
        var fixture = fixture()
        fixture.submit(.get, "a")
        fixture.submit(.put, "a", "1")
        fixture.submit(.put, "a", "2")
        _ = fixture.flush()
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        let verdicts = fixture.answer(
            inquiry, from: node, [.unknownOutcome, nil], hasPrevious: true)
        #expect(verdicts.flatMap(\.reads).isEmpty)
        #expect(verdicts.map(\.write) == [.dropped, .dropped])
    }

    /// Two leaders that say the same, and a shard that moved in between.
    @Test func whatAGroupSaysIsNotAboutAnother() throws {
        var fixture = fixture()
        let write = fixture.submit(.put, "a", "1")
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 2, term: 5)
        fixture.announce(1, node: 2, term: 5)
        let inquiries = fixture.takeInquiries()
        try #require(inquiries.count == 2)
        fixture.moveLowerShard(to: 2)
        _ = fixture.answer(inquiries[0].inquiry, from: NodeID(2), [.unavailable])
        let again = fixture.flush()
        #expect(again.map(\.group) == [GroupID(2)])
        _ = fixture.answer(inquiries[1].inquiry, from: NodeID(2), [.unavailable])
        #expect(fixture.flush().isEmpty)
        #expect(fixture.answer(again[0]).slot == write)
    }

    @Test func whoWaitsForALostWriteGoesOnWhenNobodyCanTell() {
        var fixture = fixture()
        fixture.submit(.put, "a", "1")
        _ = fixture.flush()
        fixture.router.nodeDidClose(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.submit(.put, "a", "2")
        fixture.router.nodeDidOpen(NodeID(1), now: fixture.now, into: &fixture.effects)
        fixture.announce(1, node: 1, term: 1)
        #expect(fixture.flush().map(\.value) == ["2"])
    }

    /// Its disk failed, or it lost its majority.
    @Test func whatALeaderCannotTellTheNextOneIsAsked() throws {
        var fixture = fixture()
        let write = fixture.submit(.put, "a", "1")
        #expect(fixture.answer(fixture.flush()[0], .unknownOutcome) == .held)
        fixture.announce(1, node: 2, term: 2)
        let (node, inquiry) = try #require(fixture.takeInquiries().first)
        #expect(fixture.answer(inquiry, from: node, [nil]).map(\.write.slot) == [write])
        #expect(fixture.router.pendingOperations == 0)
    }

    /// Leaders that freeze, die, come back and hand over; connections that break; answers that are lost. No write
    /// takes effect twice, none that was answered is missing, and clients see their own writes in order.
    @Test(arguments: 1...60 as ClosedRange<UInt64>)
    func everyWriteTakesEffectOnceWhoeverLeads(seed: UInt64) {
        var model = LeadershipModel(seed: seed)
        for _ in 0..<1_500 { model.step() }
        model.finish()
    }

    /// The same when clients are answered as soon as the leader has a write: some of those are lost with their leader.
    /// None takes effect twice, or behind a later one.
    @Test func whatTheLeaderAloneHadIsThereOnceOrNever() {
        var toldCount = 0
        for seed in 1...40 as ClosedRange<UInt64> {
            var model = LeadershipModel(seed: seed, tellsAlone: true)
            for _ in 0..<1_500 { model.step() }
            model.finish()
            toldCount += model.toldCount
        }
        #expect(toldCount > 50)
    }
}

/// One group on three nodes with its log, a router, and what its clients were told.
private struct LeadershipModel {
    private struct Request {
        var operation: SeenOperation
        /// The connection that brought it: no other one takes its answer.
        var connection: Int
    }

    private struct Entry {
        var request: Request
        var term: UInt64
    }

    private struct Node {
        /// In which it believes to lead; 0 for none.
        var leads: UInt64 = 0
        var isFrozen = false
        /// Counted; 0 while there is none.
        var connection = 1
        /// Sent by the router and not read yet.
        var inbox: [Request] = []
        /// Logged in that term and not committed.
        var tail: [Entry] = []
        var applied = 0
        var settled = SettledWrites(isWhole: true)
        var inquiries: [WriteInquiry] = []
    }

    private enum Ending: Equatable { case done, told, refused, unknown }

    private var random: SeededRandom
    private var fixture = RouterFixture()
    private var nodes = [Node(), Node(), Node()]
    private var term: UInt64 = 1
    private var committed: [Entry] = []
    /// By key: the slots of the writes that took effect, in order.
    private var records: [String: [UInt32]] = [:]
    private var open: Set<UInt32> = []
    private var endings: [UInt32: Ending] = [:]
    private var writes: [UInt32: String] = [:]
    private var saw: [UInt32: (key: String, write: UInt32)] = [:]
    private var connections = 1
    private let seed: UInt64
    private let tellsAlone: Bool
    private(set) var toldCount = 0

    init(seed: UInt64, tellsAlone: Bool = false) {
        self.seed = seed
        self.tellsAlone = tellsAlone
        random = SeededRandom(seed: seed)
        fixture.router.numberWrites(as: 7)
        nodes[0].leads = 1
    }

    /// All keys lie in group 1.
    private mutating func submit() {
        let key = ["a", "b", "c"][Int(random.below(3))]
        if random.chance(1, in: 3) {
            open.insert(fixture.submit(random.chance(1, in: 2) ? .get : .readRecord, key))
        } else {
            // The value of a write is its slot, which is one more than the last.
            let slot = fixture.submit(
                random.chance(1, in: 2) ? .put : .updateKey, key, "\(writes.count)")
            writes[slot] = key
            slots.append(slot)
            open.insert(slot)
        }
    }

    /// The slot of each write, by its value.
    private var slots: [UInt32] = []

    private mutating func end(_ slot: UInt32, _ ending: Ending) {
        #expect(open.remove(slot) != nil, "slot \(slot) ends twice, seed \(seed)")
        endings[slot] = ending
    }

    private func slot(of operation: SeenOperation) -> UInt32 { slots[Int(operation.value)!] }

    /// Applies all committed entries at a node. Those that it inherited as a leader it can tell of.
    private mutating func apply(at index: Int) {
        while nodes[index].applied < committed.count {
            let entry = committed[nodes[index].applied]
            let key = entry.request.operation.key
            let previous = committed[..<nodes[index].applied].last {
                $0.request.operation.key == key
            }
            nodes[index].applied += 1
            let number = entry.request.operation.number!
            nodes[index].settled.record(number)
            if nodes[index].leads > entry.term {
                nodes[index].settled.record(
                    SettledWrites.Outcome(
                        error: nil, found: true, sequencer: .zero,
                        previous: SettledWrites.PreviousRecord(
                            sequencer: Sequencer(
                                time: UInt64(previous.map { slot(of: $0.request.operation) } ?? 0),
                                counter: 0, node: .none), value: [])),
                    of: number)
            }
        }
    }

    private mutating func commit(_ entry: Entry) {
        let operation = entry.request.operation
        let slot = slot(of: operation)
        #expect(
            records[operation.key]?.contains(slot) != true,
            "the write \(slot) takes effect twice, seed \(seed)")
        records[operation.key, default: []].append(slot)
        committed.append(entry)
    }

    /// A node reads one request.
    private mutating func read(at index: Int) {
        guard !nodes[index].isFrozen, !nodes[index].inbox.isEmpty else { return }
        let request = nodes[index].inbox.removeFirst()
        let operation = request.operation
        let leads = nodes[index].leads
        if !operation.code.isWrite {
            // Under its lease: none other leads yet.
            guard leads == term, nodes[index].tail.isEmpty else {
                return answer(request, at: index, leads == term ? .unavailable : .notLeader)
            }
            let seen = records[operation.key]?.last ?? 0
            if let slot = answer(request, at: index) { saw[slot] = (operation.key, seen) }
            return
        }
        guard let number = operation.number, leads > 0, number.isFor(Term(leads)) else {
            return answer(request, at: index, .notLeader)
        }
        nodes[index].tail.append(Entry(request: request, term: leads))
        if tellsAlone, leads == term, operation.code == .put, random.chance(1, in: 2),
            nodes[index].connection == request.connection,
            let slot = fixture.answer(operation, holders: .leader).slot
        {
            end(slot, .told)
            toldCount += 1
        }
    }

    private mutating func answer(_ request: Request, at index: Int, _ error: ErrorCode) {
        guard nodes[index].connection == request.connection else { return }
        fixture.answer(request.operation, error, hint: (Term(0), .none))
    }

    /// The slot that hears of it, if one does.
    private mutating func answer(_ request: Request, at index: Int) -> UInt32? {
        guard nodes[index].connection == request.connection,
            let slot = fixture.answer(request.operation).slot
        else { return nil }
        end(slot, .done)
        return slot
    }

    /// The leader's oldest entry is committed, if it still leads.
    private mutating func advance(_ index: Int) {
        guard !nodes[index].isFrozen, nodes[index].leads > 0, !nodes[index].tail.isEmpty else {
            return
        }
        let entry = nodes[index].tail.removeFirst()
        guard nodes[index].leads == term else {
            return answer(entry.request, at: index, .notLeader)
        }
        commit(entry)
        apply(at: index)
        // Now and then the leader dies before the answer leaves it.
        if random.chance(1, in: 8) { disconnect(index) }
        _ = answer(entry.request, at: index)
    }

    /// Another node is elected, with what the last leader had sent to it of its log.
    private mutating func elect() {
        let old = nodes.firstIndex { $0.leads == term }!
        let new = (old + 1 + Int(random.below(2))) % 3
        guard !nodes[new].isFrozen else { return }
        for entry in nodes[old].tail.prefix(Int(random.below(4))) { commit(entry) }
        term += 1
        let replaced = nodes[new].tail
        nodes[new].tail = []
        for entry in replaced { answer(entry.request, at: new, .notLeader) }
        nodes[new].leads = term
        apply(at: new)
        // Of its tail nothing is committed any more, though it may not know yet. What was is not answered.
        nodes[old].tail.removeAll { entry in
            committed.contains {
                $0.request.operation.number == entry.request.operation.number
            }
        }
        announce()
    }

    private mutating func announce() {
        let index = nodes.firstIndex { $0.leads == term }!
        guard !nodes[index].isFrozen, nodes[index].connection > 0 else { return }
        fixture.announce(1, node: UInt32(index + 1), term: term)
    }

    private mutating func disconnect(_ index: Int) {
        guard nodes[index].connection > 0 else { return }
        nodes[index].connection = 0
        nodes[index].inquiries = []
        fixture.router.nodeDidClose(
            NodeID(UInt32(index + 1)), now: fixture.now, into: &fixture.effects)
    }

    private mutating func answerInquiries(at index: Int) {
        guard !nodes[index].isFrozen, !nodes[index].inquiries.isEmpty else { return }
        let inquiry = nodes[index].inquiries.removeFirst()
        guard Term(nodes[index].leads) == inquiry.term, nodes[index].connection > 0 else { return }
        let fates = nodes[index].settled.fates(of: inquiry)
        let errors = fates.map { fate -> ErrorCode? in
            switch fate {
            case .never: .unavailable
            case .unknown: .unknownOutcome
            case .ended: nil
            }
        }
        let node = NodeID(UInt32(index + 1))
        let verdicts = fixture.answer(inquiry, from: node, errors, hasPrevious: true)
        for (verdict, (write, fate)) in zip(verdicts, zip(inquiry.writes, fates)) {
            if let slot = verdict.write.slot { end(slot, .done) }
            for slot in verdict.reads.compactMap(\.slot) {
                end(slot, .done)
                guard case .ended(let outcome) = fate, let previous = outcome.previous else {
                    Issue.record("a read is answered without a record")
                    continue
                }
                // The first command has slot 1 and serial 1.
                saw[slot] = (writes[write.serial]!, UInt32(previous.sequencer.time))
            }
        }
    }

    mutating func step() {
        let index = Int(random.below(3))
        switch random.below(100) {
        case 0..<25: submit()
        case 25..<50: read(at: index)
        case 50..<80: advance(index)
        case 80..<87: answerInquiries(at: index)
        case 87: apply(at: index)
        case 88: nodes[index].isFrozen.toggle()
        case 89:
            if nodes[index].connection > 0 {
                disconnect(index)
            } else {
                // What the old connection had brought may still be read.
                connections += 1
                nodes[index].connection = connections
                fixture.router.nodeDidOpen(
                    NodeID(UInt32(index + 1)), now: fixture.now, into: &fixture.effects)
            }
        case 90, 91: elect()
        case 92..<95: announce()
        default: fixture.wait(.milliseconds(random.below(60)))
        }
        deliver()
    }

    private mutating func deliver() {
        for operation in fixture.flush() {
            let index = Int(operation.node.rawValue) - 1
            nodes[index].inbox.append(
                Request(operation: operation, connection: nodes[index].connection))
        }
        for (node, inquiry) in fixture.takeInquiries() {
            nodes[Int(node.rawValue) - 1].inquiries.append(inquiry)
        }
        for (slot, error) in fixture.takeFailures() {
            end(slot, error == .unknownOutcome ? .unknown : .refused)
        }
    }

    mutating func finish() {
        fixture.wait(.seconds(6))
        deliver()
        #expect(open.isEmpty, "seed \(seed)")
        for (slot, key) in writes {
            let count = records[key, default: []].count { $0 == slot }
            switch endings[slot] {
            case .done: #expect(count == 1, "the write \(slot) was answered, seed \(seed)")
            case .refused: #expect(count == 0, "the write \(slot) was refused, seed \(seed)")
            default: #expect(count <= 1)
            }
        }
        for (key, slots) in records {
            let known = slots.filter { endings[$0] == .done || endings[$0] == .told }
            #expect(known == known.sorted(), "order of \(key), seed \(seed)")
        }
        for (slot, (key, seen)) in saw {
            // A write of unknown outcome may take effect at any time.
            guard endings[seen] != .unknown else { continue }
            #expect(seen < slot, "\(slot) saw the later write \(seen), seed \(seed)")
            let earlier = records[key, default: []].filter {
                $0 < slot && (endings[$0] == .done || endings[$0] == .told)
            }
            #expect(
                seen == earlier.last ?? 0,
                "\(slot) saw \(seen) instead of \(earlier.last ?? 0), seed \(seed)")
        }
    }
}
