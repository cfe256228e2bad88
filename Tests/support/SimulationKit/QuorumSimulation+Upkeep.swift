// Who looks after the copies of the simulated table without a leader.

import KVBase
import QuorumCore

struct SimulatedKeeper {
    var core: AntiEntropyWorker
    /// Its own numbers of what it asked, by those of the messages. For look-up only.
    var asked: [Int: UInt64] = [:]
}

extension QuorumSimulation {
    func newKeeper() -> SimulatedKeeper {
        var tuning = AntiEntropyWorker.Tuning()
        tuning.retryDelay = .milliseconds(30)
        tuning.silenceMax = .seconds(3)
        tuning.repairingMax = 4
        // What is under way may be at or below the floor now and then.
        tuning.deleteAge = .milliseconds(20)
        if options.hasUpkeep || !isFaulty {
            tuning.hintsInterval = .milliseconds(40)
            tuning.roundInterval = .milliseconds(60)
        }
        tuning.retryInterval = tuning.roundInterval
        tuning.returnTime = tuning.roundInterval
        var policy = options.policy
        if canary == .oneSource { policy.reads = 1 }
        return SimulatedKeeper(
            core: AntiEntropyWorker(
                of: .all, ShardID(1), policy: policy, placement: placement, tuning: tuning,
                now: instant))
    }

    func keep(_ index: Int) throws(Violation) {
        heap.push(.upkeep(index), at: now + (isLoaded ? 10 : 50) + random.below(20))
        var effects: [AntiEntropyWorker.Effect] = []
        // To the others connections seem to stand.
        if index == 0 {
            let away = placement.members.filter { !members[self.position($0)].isUp }
            keepers[index].core.setUnreachable(away, now: instant)
        }
        keepers[index].core.tick(newestDelete: newest(), now: instant, into: &effects)
        try carryOut(effects, of: index)
    }

    private func newest() -> Sequencer {
        placement.owners.reduce(.zero) { newest, owner in
            members[position(owner)].state.records.values.reduce(newest) { max($0, $1.newest) }
        }
    }

    func take(_ response: QuorumResponse, to message: QuorumMessage) throws(Violation) {
        if case .adopted = response {
            if message.epoch == placement.epoch, !adopted.contains(message.to) {
                adopted.append(message.to)
            }
            return
        }
        let index = message.from - Self.routerCount
        guard index >= 0 else {
            if case .key(let reply) = response { try receive(reply, to: message) }
            return
        }
        guard let number = keepers[index].asked.removeValue(forKey: message.number) else { return }
        var content: QuorumCore.QuorumReply.Content
        switch response {
        case .key(let reply): content = .key(reply)
        case .floors(let floors): content = .floors(floors)
        case .parts(let parts): content = .parts(parts)
        case .kept(let kept):
            content = .kept(kept.map { HintedKey(key: $0.0, marks: $0.1) }, end: nil)
        case .page(let page): content = .page(page)
        case .cursor(let key): content = .cursor(key)
        case .adopted: return
        }
        if canary == .unprovenFloor, placement.isSettled, case .compare(let range) = message.body {
            content = .parts([KeyPart(start: range.range.start)])
        }
        var effects: [AntiEntropyWorker.Effect] = []
        keepers[index].core.receive(
            QuorumCore.QuorumReply(number: number, epoch: message.epoch, content: content),
            now: instant, into: &effects)
        try carryOut(effects, of: index)
    }

    private func carryOut(_ effects: [AntiEntropyWorker.Effect], of index: Int) throws(Violation) {
        for effect in effects {
            switch effect {
            case .send(let request): send(request, of: index)
            case .repaired: report.repaired += 1
            case .delivered: report.hints += 1
            case .compared: report.floors += 1
            case .filled:
                if keepers[index].core.epoch == placement.epoch { try change(placement.switched()) }
            }
        }
    }

    private func send(_ request: QuorumRequest, of index: Int) {
        let body: QuorumMessage.Body
        switch request.content {
        case .key(let key, let asked): body = .key(key, asked)
        case .step(let step): body = .step(step)
        case .compare(let compared): body = .compare(compared)
        case .kept: body = .kept
        case .page(let page): body = .page(page)
        case .copies(let entries): body = .copies(entries)
        case .fill(let entries, let start, let end): body = .fill(entries, from: start, to: end)
        case .refill: preconditionFailure("anti-entropy workers restore nothing")
        }
        let number = newNumber()
        keepers[index].asked[number] = request.number
        send(
            body, to: request.replica, from: Self.routerCount + index, epoch: request.epoch,
            number: number)
    }
}
