import KVBase
import QuorumCore
import Testing

/// Three owners and a substitute that answer when the test lets them, around one operation.
private struct Bench {
    var replicas = (1...4).map { owner(UInt32($0)) }
    var held = [QuorumRecord?](repeating: nil, count: 4)
    var operation: QuorumOperation
    var clock = QuorumOperation.Clock(number: NodeID(9))
    var sent: [(request: KeyRequest, to: Int)] = []
    var outcomes: [QuorumOperation.Outcome] = []
    var now = Instant.origin

    static let placement = QuorumPlacement(
        epoch: Epoch(1), owners: (1...3).map { ReplicaID(UInt32($0)) },
        hintReplicas: [ReplicaID(4)])

    init(
        _ goal: QuorumOperation.Goal, isSloppy: Bool = false,
        placement: QuorumPlacement = Bench.placement
    ) {
        for index in replicas.indices { replicas[index].adopt(placement.epoch) }
        operation = QuorumOperation(
            goal, policy: QuorumPolicy(isSloppy: isSloppy), placement: placement,
            patience: .milliseconds(100), deadline: now + .milliseconds(1_000), now: now)
    }

    mutating func perform(_ effects: [QuorumOperation.Effect]) {
        for effect in effects {
            switch effect {
            case .send(let request, let replica):
                sent.append((request, Int(replica.rawValue)))
            case .finished(let outcome): outcomes.append(outcome)
            }
        }
    }

    mutating func tick(after milliseconds: UInt64 = 0) {
        now = now + .milliseconds(milliseconds)
        var effects: [QuorumOperation.Effect] = []
        operation.tick(now: now, into: &effects)
        perform(effects)
    }

    /// These replicas answer what was sent to them, all others get nothing.
    mutating func respond(_ replicas: Int...) {
        let requests = sent
        sent = []
        for (request, replica) in requests where replicas.contains(replica) {
            let core = self.replicas[replica - 1]
            let (reply, record) = core.response(
                request, epoch: operation.epoch, held: held[replica - 1], wallClock: 1)
            held[replica - 1] = record
            var effects: [QuorumOperation.Effect] = []
            operation.receive(
                reply, from: core.id, epoch: operation.epoch, clock: &clock, now: now,
                into: &effects)
            perform(effects)
        }
    }

    /// There is no connection to this replica, or it says why not.
    mutating func refuse(_ replica: Int, _ reply: KeyReply = .notTaken) {
        var effects: [QuorumOperation.Effect] = []
        operation.receive(
            reply, from: replicas[replica - 1].id, epoch: operation.epoch, clock: &clock,
            now: now, into: &effects)
        perform(effects)
    }

    mutating func place(_ placement: QuorumPlacement) {
        for index in replicas.indices { replicas[index].adopt(placement.epoch) }
        var effects: [QuorumOperation.Effect] = []
        operation.setPlacement(placement, now: now, into: &effects)
        perform(effects)
    }
}

@Suite struct QuorumOperationTests {
    private let old = QuorumRecord(sequencer(5), value: [5])
    private let new = QuorumRecord(sequencer(7), value: [7])

    private func read(_ record: QuorumRecord?) -> [QuorumOperation.Outcome] {
        [.read(KeyState(record: record, floor: .zero))]
    }

    /// One round trip, and one value on the wire.
    @Test func ownersThatAgreeResponseAtOnce() {
        var bench = Bench(.read)
        bench.held = [new, new, old, nil]
        bench.tick()
        #expect(bench.sent.map(\.request) == [.ask(withValues: true), .ask(withValues: false)])
        bench.respond(1, 2)
        #expect(bench.outcomes == read(new) && bench.operation.isOver)
    }

    /// What one owner has may be a write under way: a second one gets it before anybody sees it.
    @Test func aReadStoresWhatItShows() {
        var bench = Bench(.read)
        bench.held = [old, new, old, nil]
        bench.tick()
        bench.respond(1, 2)
        #expect(bench.outcomes == [])
        // Now with values.
        bench.respond(1, 2)
        #expect(bench.outcomes == [])
        bench.respond(1)
        #expect(bench.outcomes == read(new))
        #expect(bench.held[0] == new)
    }

    /// The stale owner and an empty hint node must not form a quorum while all owners respond.
    @Test func ownersThatDifferAreNoReasonToAskHintNodes() {
        var bench = Bench(.read, isSloppy: true)
        bench.held = [old, new, new, nil]
        bench.tick()
        bench.respond(1, 2)
        #expect(bench.sent.map(\.to) == [2, 3])
        // Silence still is.
        bench.respond()
        bench.tick(after: 100)
        #expect(bench.sent.map(\.to) == [2, 3, 4])
    }

    @Test func aWriteGoesAboveWhatItFinds() throws {
        var bench = Bench(.write([1]))
        let ahead = QuorumRecord(sequencer(1_000), value: [2])
        bench.held = [ahead, ahead, nil, nil]
        bench.tick()
        bench.respond(1, 2)
        bench.respond(2, 3)
        guard case .written(let sequencer) = bench.outcomes.first else {
            Issue.record("\(bench.outcomes)")
            return
        }
        #expect(sequencer > ahead.newest)
        #expect(bench.held[1]?.newest == sequencer && bench.held[2]?.newest == sequencer)
        // The first owner still has to get it.
        #expect(!bench.operation.isOver)
        bench.tick(after: 100)
        #expect(bench.sent.map(\.to) == [1, 4])
        bench.respond(4)
        #expect(bench.operation.isOver && bench.outcomes.count == 1)
    }

    @Test func aWriteThatSomebodyMayHaveIsUnknown() {
        var bench = Bench(.write([1]))
        bench.tick()
        bench.tick(after: 1_000)
        #expect(bench.outcomes == [.unavailable])
        bench = Bench(.write([1]))
        bench.tick()
        bench.respond(1, 2)
        bench.respond(1)
        // A hint does not count in a strict table.
        bench.tick(after: 100)
        bench.respond(4)
        bench.tick(after: 900)
        #expect(bench.outcomes == [.unknown])
    }

    @Test func substitutesCountInASloppyTable() {
        var bench = Bench(.write([1]), isSloppy: true)
        bench.tick()
        bench.tick(after: 100)
        bench.respond(1, 4)
        // The third owner was asked later, and has not timed out yet.
        bench.tick(after: 100)
        bench.respond(1, 4)
        bench.tick(after: 100)
        bench.respond(1, 4)
        #expect(bench.outcomes.count == 1 && bench.held[3]?.values.first?.bytes == [1])
    }

    @Test func nobodyWaitsForAnOwnerThatIsDown() {
        var bench = Bench(.write([1]), isSloppy: true)
        bench.tick()
        bench.refuse(2)
        bench.refuse(3)
        bench.respond(1, 4)
        bench.refuse(2)
        bench.refuse(3)
        bench.respond(1, 4)
        #expect(bench.outcomes.count == 1 && bench.operation.isOver)
    }

    /// A put is done by one owner, and the others get the whole record.
    @Test func aPutIsAskedForOnce() throws {
        var bench = Bench(.put([1], context: []))
        bench.tick()
        bench.tick(after: 100)
        #expect(bench.sent.map(\.to) == [1])
        bench.respond(1)
        #expect(bench.outcomes == [])
        bench.respond(2)
        #expect(bench.outcomes.count == 1 && bench.held[0] == bench.held[1])
    }

    @Test func anotherOwnerDoesAPutThatWasNotTaken() {
        var bench = Bench(.put([1], context: []))
        bench.replicas[0] = QuorumReplica(id: ReplicaID(1), epoch: Epoch(1), isFirst: false)
        bench.tick()
        bench.respond(1)
        #expect(bench.sent.map(\.to) == [2])
        bench.respond(2)
        bench.respond(1)
        #expect(bench.outcomes.count == 1 && bench.held[0]?.values.count == 1)
    }

    /// An answer that comes when the placement has changed says that the put was done: it is looked for, not done again.
    @Test func aPutIsNotRepeatedForAnotherPlacement() {
        var bench = Bench(.put([1], context: []))
        bench.tick()
        let core = bench.replicas[0]
        let (reply, record) = core.response(
            .put([1], context: []), epoch: Epoch(1), held: nil, wallClock: 1)
        bench.held[0] = record
        bench.sent = []
        bench.place(Bench.placement.withHintReplicas([]))
        #expect(bench.sent.isEmpty)
        var effects: [QuorumOperation.Effect] = []
        bench.operation.receive(
            reply, from: core.id, epoch: Epoch(1), clock: &bench.clock, now: bench.now,
            into: &effects)
        bench.perform(effects)
        bench.respond(1, 2)
        bench.respond(2)
        #expect(bench.outcomes.count == 1 && bench.held[1] == record)
    }

    @Test(arguments: [1, 2, 3] as [UInt32])
    func aPutSurvivesTheReplacementOfAnOwner(leaving: UInt32) {
        let filling = Bench.placement.withHintReplicas([])
            .filling(ReplicaID(4), for: ReplicaID(leaving))
        var bench = Bench(.put([1], context: []), placement: filling)
        bench.tick()
        bench.respond(1, 2, 3)
        // The copies arrive after the epoch has changed, and are rejected.
        bench.respond()
        var finished = filling.switched().finished()
        finished.readers.reverse()
        bench.place(finished)
        for _ in 0..<2 { bench.respond(1, 2, 3, 4) }
        #expect(bench.outcomes == [.written(bench.held[3]?.newest ?? .zero)])
    }

    @Test func aLeavingOwnerTakesAPutThatTheOthersRefuse() {
        let filling = Bench.placement.withHintReplicas([]).filling(ReplicaID(4), for: ReplicaID(1))
        var bench = Bench(.put([1], context: []), placement: filling)
        bench.tick()
        bench.refuse(2)
        bench.refuse(3)
        #expect(bench.sent.map(\.to) == [2, 3, 1])
    }

    @Test func ownersThatAreLeftResponseAlone() {
        let left = Bench.placement.without([ReplicaID(1), ReplicaID(2)])
        var bench = Bench(.read, placement: left)
        bench.held = [nil, nil, new, nil]
        bench.tick()
        bench.respond(3)
        #expect(bench.outcomes == read(new) && bench.operation.isOver)
        bench = Bench(.write([1]), placement: left)
        bench.tick()
        bench.respond(3)
        bench.respond(3)
        #expect(bench.outcomes.count == 1 && bench.operation.isOver)
    }

    @Test func mendingGivesEveryMemberTheNewest() {
        let members = (1...3).map { ReplicaID(UInt32($0)) }
        var bench = Bench(.repair(members))
        bench.held = [old, nil, new, nil]
        bench.tick()
        bench.respond(1, 2, 3)
        bench.respond(1, 2)
        #expect(bench.outcomes == [.repaired])
        #expect(bench.held == [new, new, new, nil])
    }

    private let full = DatabaseError(.full, "the disk is full")

    @Test func aWriteEndsAtOnceWhenTooFewHaveRoom() {
        var bench = Bench(.write([1]))
        bench.tick()
        bench.respond(1, 2)
        bench.refuse(1, .refused(full))
        #expect(bench.outcomes == [])
        bench.refuse(2, .refused(full))
        #expect(bench.outcomes == [.unknown] && bench.operation.lackOfSpace == full)
    }

    @Test func aPutGoesToAnOwnerThatHasRoom() {
        var bench = Bench(.put([1], context: []))
        bench.tick()
        bench.refuse(1, .refused(full))
        bench.refuse(2, .refused(full))
        #expect(bench.outcomes == [] && bench.sent.map(\.to) == [1, 2, 3])
        bench.refuse(3, .refused(full))
        #expect(bench.outcomes == [.refused(full)])
    }

    @Test func aReadBeginsAnewInAnotherPlacement() {
        var bench = Bench(.read)
        bench.held = [new, new, new, nil]
        bench.tick()
        bench.respond(1)
        bench.place(Bench.placement.withHintReplicas([]))
        bench.respond(2)
        #expect(bench.outcomes == [])
        bench.respond(1)
        #expect(bench.outcomes == [])
        bench.tick(after: 100)
        bench.respond(1, 2)
        #expect(bench.outcomes == read(new))
    }
}
