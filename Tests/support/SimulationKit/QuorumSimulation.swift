// A table without a leader under faults: one virtual range with its owners, substitutes, routers and controller.

import KVBase
import QuorumCore

struct QuorumMessage {
    enum Body {
        case key(Bytes, KeyRequest)
        case step(RangeRound.Step)
        case compare(ComparedRange)
        /// To a substitute: what do you keep?
        case kept
        case page(PageRequest)
        case copies([RecordPage.Entry])
        case fill([RecordPage.Entry], from: Bytes, to: Bytes?)
        /// From the controller.
        case adopt
    }

    /// The place of the coordinator, or `QuorumSimulation.controller`.
    var from: Int
    var to: ReplicaID
    var epoch: Epoch
    /// Which operation or job of the sender it belongs to.
    var number: Int
    var body: Body
}

enum QuorumResponse {
    case key(KeyReply)
    case floors(Floors)
    case parts([KeyPart])
    case kept([(Bytes, [Sequencer])])
    case page(RecordPage)
    case cursor(Bytes?)
    case adopted
}

/// One run: the real cores on simulated clocks, network and disks. First faults under load, then everything heals, and all
/// owners must soon hold the same, with no tombstone and no hint left. The same seed gives the same run.
public final class QuorumSimulation {
    enum Event {
        case client(Int)
        case request(QuorumMessage)
        case synced(ReplicaID, run: Int, QuorumMember.State, QuorumMessage, QuorumResponse?)
        case response(QuorumMessage, QuorumResponse)
        case tick(coordinator: Int, number: Int)
        case map(Int)
        case upkeep(Int)
        case controller
        case fault
        case heal(UInt64)
        case resume(ReplicaID, run: Int)
        case restart(ReplicaID)
    }

    /// What a run did: a run that did little shows little.
    public struct Report: Hashable, Sendable {
        public var events = 0
        public var reads = 0
        public var writes = 0
        public var unknown = 0
        /// Operations after everything was healed.
        public var settled = 0
        public var crashes = 0
        public var pauses = 0
        public var lostDisks = 0
        public var replacements = 0
        public var withdrawals = 0
        public var floors = 0
        public var repaired = 0
        public var hints = 0
        public var purged = 0
        public var siblings = 0

        public init() {}

        public mutating func add(_ other: Report) {
            events += other.events
            reads += other.reads
            writes += other.writes
            unknown += other.unknown
            settled += other.settled
            crashes += other.crashes
            pauses += other.pauses
            lostDisks += other.lostDisks
            replacements += other.replacements
            withdrawals += other.withdrawals
            floors += other.floors
            repaired += other.repaired
            hints += other.hints
            purged += other.purged
            siblings += other.siblings
        }
    }

    static let keys: [Bytes] = (0..<6).map { [UInt8(ascii: "a") + $0] }
    static let routerCount = 3
    /// Two get in each other's way.
    static let keeperCount = 2
    static let clientCount = 6
    static let controller = -1
    /// Later than the latest message of the phase with faults.
    static let restMillis: UInt64 = 16_000

    let canary: QuorumCanary?
    let options: QuorumOptions
    var random: SeededRandom
    /// In milliseconds.
    var now: UInt64 = 1_000_000
    var heap = EventHeap<Event>()
    /// Replica 1 first.
    var members: [QuorumMember] = []
    var coordinators: [QuorumCoordinator] = []
    var clients = [QuorumClient](repeating: QuorumClient(), count: clientCount)
    var keepers: [SimulatedKeeper] = []
    /// As the controller has stored it.
    var placement: QuorumPlacement
    /// Who has stored its epoch.
    var adopted: [ReplicaID] = []
    /// The floor that all owners had when the newest one was made.
    var agreedBeforeFilling = Sequencer.zero
    /// By the numbers of their operations.
    var putsDone: Set<Int> = []
    var oracle: QuorumOracle
    var report = Report()
    /// Phases: faults under load; load; nothing but upkeep.
    var isFaulty = true
    var isLoaded = true
    /// Which links are broken.
    var brokenLinks: UInt64?
    var nextNumber = 1

    /// `isPlanted`: false leaves the canary's fault out and all else as it is with it.
    public init(seed: UInt64, canary: QuorumCanary? = nil, isPlanted: Bool = true) {
        self.canary = isPlanted ? canary : nil
        var random = SeededRandom(seed: seed)
        options = QuorumOptions(canary: canary, random: &random)
        self.random = random
        let owners = (1...UInt32(options.policy.copies)).map { ReplicaID($0) }
        let hintReplicas = (1...2).map { ReplicaID(UInt32(owners.count + $0)) }
        placement = QuorumPlacement(epoch: Epoch(1), owners: owners, hintReplicas: hintReplicas)
        oracle = QuorumOracle(policy: options.policy, keys: Self.keys.count)
        for _ in owners + hintReplicas { addMember(isFirst: true) }
        for _ in 0..<Self.keeperCount { keepers.append(newKeeper()) }
        for _ in 0..<Self.routerCount {
            coordinators.append(QuorumCoordinator(placement: placement, number: newNumber()))
        }
        setClocks()
    }

    /// Runs with faults for so many simulated seconds, then until all owners are alike.
    public func run(seconds: UInt64) throws(Violation) -> Report {
        for client in 0..<Self.clientCount { heap.push(.client(client), at: now) }
        for index in 0..<Self.routerCount + Self.keeperCount { heap.push(.map(index), at: now) }
        for keeper in 0..<Self.keeperCount { heap.push(.upkeep(keeper), at: now) }
        heap.push(.controller, at: now)
        heap.push(.fault, at: now + 100)
        try run(until: now + seconds * 1_000)
        try healEverything()
        try run(until: now + 4_000)
        guard report.settled >= 20 else {
            throw Violation(description: "all is healed, and clients get no answers: \(report)")
        }
        isLoaded = false
        try run(until: now + Self.restMillis)
        let end = now + 30_000
        while let difference = try unrest() {
            guard now < end else { throw Violation(description: "no rest: \(difference)") }
            try run(until: now + 100)
        }
        return report
    }

    private func run(until end: UInt64) throws(Violation) {
        // One that was taken out and put back would come behind others of its time.
        while heap.nextTime ?? .max <= end, let (time, event) = heap.pop() {
            now = max(now, time)
            report.events += 1
            try handle(event)
        }
        now = max(now, end)
    }

    private func handle(_ event: Event) throws(Violation) {
        switch event {
        case .client(let client): try startOperation(client)
        case .request(let message): try receive(message)
        case .synced(let replica, let run, let state, let message, let response):
            guard members[position(replica)].run == run else { return }
            members[position(replica)].synced(state)
            if let response { reply(response, to: message) }
        case .response(let message, let response): try take(response, to: message)
        case .tick(let coordinator, let number): try tick(coordinator, number)
        case .map(let coordinator): try readMap(coordinator)
        case .upkeep(let keeper): try keep(keeper)
        case .controller: try control()
        case .fault: injectFault()
        case .heal(let links): if brokenLinks == links { brokenLinks = nil }
        case .resume(let replica, let run): try resume(replica, run: run)
        case .restart(let replica): members[position(replica)].restart()
        }
    }

    /// Why this is not the end yet; nil when all owners hold the same, and that is what clients were told.
    private func unrest() throws(Violation) -> String? {
        guard placement.isSettled else { return "an owner is being replaced: \(placement)" }
        let first = members[position(placement.owners[0])].state
        for owner in placement.owners {
            let state = members[position(owner)].state
            guard state.records == first.records else { return "owners differ" }
            guard state.records.values.allSatisfy({ !$0.values.isEmpty }) else {
                return "tombstones are left"
            }
        }
        for hintReplica in placement.hintReplicas {
            guard members[position(hintReplica)].state.records.isEmpty else {
                return "hints are left"
            }
        }
        for (index, key) in Self.keys.enumerated() {
            let held = KeyState(record: first.records[key], floor: first.core.agreed)
            try oracle.rests(held, key: index)
        }
        return nil
    }

    // MARK: Helpers

    func position(_ replica: ReplicaID) -> Int { Int(replica.rawValue) - 1 }

    var instant: Instant { Instant(nanoseconds: now * 1_000_000) }

    func wallClock(_ skew: Int64) -> UInt64 { UInt64(Int64(now) + skew) * 1_000_000 }

    func newNumber() -> Int {
        defer { nextNumber += 1 }
        return nextNumber
    }

    @discardableResult
    func addMember(isFirst: Bool) -> ReplicaID {
        let id = ReplicaID(UInt32(members.count + 1))
        members.append(
            QuorumMember(core: QuorumReplica(id: id, epoch: placement.epoch, isFirst: isFirst)))
        return id
    }

    /// Anybody's clock may be wrong by anything within the bound, and jump.
    func setClocks() {
        func skew() -> Int64 {
            Int64(random.below(2 * options.skewMax + 1)) - Int64(options.skewMax)
        }
        for index in members.indices { members[index].skew = skew() }
        for index in coordinators.indices { coordinators[index].skew = skew() }
    }
}
