// Clients of the simulated table without a leader, and the routers that coordinate for them.

import KVBase
import QuorumCore

/// A router.
struct QuorumCoordinator {
    /// The map as it last read it.
    var placement: QuorumPlacement
    var clock: QuorumOperation.Clock
    /// Of its wall clock, in milliseconds.
    var skew: Int64 = 0
    var operations: [Int: RunningOperation] = [:]

    init(placement: QuorumPlacement, number: Int) {
        self.placement = placement
        clock = QuorumOperation.Clock(number: NodeID(UInt32(1_000_000 + number)))
    }
}

struct RunningOperation {
    var core: QuorumOperation
    let key: Int
    let client: Int
    /// Who has answered, of a write: stored it, and to a request of which epoch.
    var heard: [(replica: ReplicaID, epoch: Epoch)] = []
}

struct QuorumClient {
    /// Of its operation; 0: none.
    var number = 0
    var router = 0
    var start: QuorumOracle.Start?
    var value: Bytes?
    /// What its last read of each key showed: the context, and the values.
    var seen = [QuorumRecord?](repeating: nil, count: QuorumSimulation.keys.count)
}

extension QuorumSimulation {
    // MARK: Clients

    func startOperation(_ client: Int) throws(Violation) {
        guard isLoaded else { return }
        let key = Int(random.below(UInt64(Self.keys.count)))
        let number = newNumber()
        let value = random.chance(1, in: 4) ? nil : withUnsafeBytes(of: number) { Bytes($0) }
        var goal = QuorumOperation.Goal.read
        if random.chance(1, in: 2) {
            if options.policy.conflicts == .last {
                goal = .write(value)
            } else {
                // Some put without having read.
                let seen = random.chance(1, in: 4) ? nil : clients[client].seen[key]
                goal = .put(value, context: seen?.marks ?? [])
                oracle.replaces(seen?.values.map(\.bytes) ?? [])
            }
        }
        clients[client].number = number
        clients[client].router = Int(random.below(UInt64(Self.routerCount)))
        clients[client].start = oracle.start(key)
        clients[client].value = value
        try start(
            goal, key: key, for: client, at: clients[client].router, number: number)
    }

    private func finished(
        _ client: Int, key: Int, _ outcome: QuorumOperation.Outcome
    ) throws(Violation) {
        guard let start = clients[client].start else { return }
        switch outcome {
        case .read(let holding):
            try oracle.read(holding, key: key, since: start)
            clients[client].seen[key] = holding.record
            report.reads += 1
            if (holding.record?.values.count ?? 0) > 1 { report.siblings += 1 }
            if !isFaulty { report.settled += 1 }
        case .written(let sequencer):
            try oracle.wrote(sequencer, clients[client].value, key: key, since: start)
            report.writes += 1
            if !isFaulty { report.settled += 1 }
        case .unknown: report.unknown += 1
        case .unavailable, .refused, .repaired: break
        }
        endOperation(client)
    }

    private func endOperation(_ client: Int) {
        clients[client].number = 0
        heap.push(.client(client), at: now + 1 + random.below(30))
    }

    // MARK: Coordinators

    func start(
        _ goal: QuorumOperation.Goal, key: Int, for client: Int,
        at coordinator: Int, number: Int
    ) throws(Violation) {
        var policy = options.policy
        if canary == .unconfirmedRead { policy.isWeak = true }
        let core = QuorumOperation(
            goal, policy: policy, placement: shuffled(coordinators[coordinator].placement),
            patience: .milliseconds(30 + random.below(100)),
            deadline: instant + .milliseconds(2_000), now: instant)
        coordinators[coordinator].operations[number] = RunningOperation(
            core: core, key: key, client: client)
        try tick(coordinator, number)
    }

    func tick(_ coordinator: Int, _ number: Int) throws(Violation) {
        let instant = instant
        try step(coordinator, number) { core, _, effects in
            core.tick(now: instant, into: &effects)
        }
    }

    func receive(_ reply: KeyReply, to message: QuorumMessage) throws(Violation) {
        let instant = instant
        let isUnasked = canary == .unaskedWrite
        var counts = reply != .notTaken
        if case .write = coordinators[message.from].operations[message.number]?.core.goal {
            counts = reply == .stored
        }
        if counts {
            coordinators[message.from].operations[message.number]?.heard.append(
                (message.to, message.epoch))
        }
        try step(message.from, message.number) { core, clock, effects in
            var reply = reply
            if isUnasked, case .write = core.goal, case .holding = reply {
                reply = .holding(
                    KeyState(record: nil, floor: .zero), sealed: .zero, isBare: true)
            }
            core.receive(
                reply, from: message.to, epoch: message.epoch, clock: &clock, now: instant,
                into: &effects)
        }
    }

    /// A router or keeper learns of another placement, some time after the controller has made it.
    func readMap(_ coordinator: Int) throws(Violation) {
        let delay = isFaulty ? options.mapMax : 100
        heap.push(.map(coordinator), at: now + 1 + random.below(delay))
        guard coordinator < Self.routerCount else {
            return keepers[coordinator - Self.routerCount].core.setPlacement(placement)
        }
        guard coordinators[coordinator].placement.epoch < placement.epoch else { return }
        coordinators[coordinator].placement = placement
        let instant = instant
        for number in coordinators[coordinator].operations.keys.sorted() {
            let placement = shuffled(placement)
            try step(coordinator, number) { core, _, effects in
                core.setPlacement(placement, now: instant, into: &effects)
            }
        }
    }

    /// Each operation has its own nearest owner.
    private func shuffled(_ placement: QuorumPlacement) -> QuorumPlacement {
        var placement = placement
        placement.readers.shuffle(using: &random)
        return placement
    }

    private func step(
        _ coordinator: Int, _ number: Int,
        _ body: (
            inout QuorumOperation, inout QuorumOperation.Clock, inout [QuorumOperation.Effect]
        ) -> Void
    ) throws(Violation) {
        guard var running = coordinators[coordinator].operations[number] else { return }
        var clock = coordinators[coordinator].clock
        clock.wallClock = wallClock(coordinators[coordinator].skew)
        var effects: [QuorumOperation.Effect] = []
        let woken = running.core.wakeAt
        body(&running.core, &clock, &effects)
        let core = running.core
        coordinators[coordinator].clock = clock
        coordinators[coordinator].operations[number] = core.isOver ? nil : running
        if !core.isOver, core.wakeAt != woken {
            heap.push(
                .tick(coordinator: coordinator, number: number),
                at: core.wakeAt.nanoseconds / 1_000_000)
        }
        for effect in effects {
            switch effect {
            case .send(let request, let replica):
                if case .store(let record, isNew: true) = request {
                    try oracle.sends(record, key: running.key)
                }
                send(
                    .key(Self.keys[running.key], request), to: replica, from: coordinator,
                    epoch: core.epoch, number: number)
            case .finished(let outcome):
                try check(outcome, of: running, in: coordinators[coordinator].placement)
                if clients[running.client].number == number {
                    try finished(running.client, key: running.key, outcome)
                }
            }
        }
    }

    /// Nobody will ever hear of what it was doing.
    func restartRouter(_ router: Int) {
        let skew = coordinators[router].skew
        coordinators[router] = QuorumCoordinator(placement: placement, number: newNumber())
        coordinators[router].skew = skew
        for client in clients.indices
        where clients[client].router == router && clients[client].number != 0 {
            report.unknown += 1
            endOperation(client)
        }
    }
}
