// Messages, disks and faults of the simulated table without a leader, and its controller.

import KVBase
import QuorumCore

extension QuorumSimulation {
    // MARK: Messages

    func send(
        _ body: QuorumMessage.Body, to replica: ReplicaID, from coordinator: Int, epoch: Epoch,
        number: Int
    ) {
        let message = QuorumMessage(
            from: coordinator, to: replica, epoch: epoch, number: number, body: body)
        transmit(.request(message), from: Self.address(coordinator), to: UInt64(replica.rawValue))
    }

    func reply(_ response: QuorumResponse, to message: QuorumMessage) {
        transmit(
            .response(message, response), from: UInt64(message.to.rawValue),
            to: Self.address(message.from))
    }

    private static func address(_ coordinator: Int) -> UInt64 { UInt64(10_000 + coordinator) }

    /// Late, sometimes lost, sometimes once more when nobody thinks of it any longer.
    private func transmit(_ event: Event, from: UInt64, to: UInt64) {
        guard isFaulty else { return heap.push(event, at: now + 1 + random.below(2)) }
        if let brokenLinks, SeededRandom.mix(brokenLinks ^ (from << 32 | to)) % 3 == 0 { return }
        if random.chance(options.lossPercent, in: 100) { return }
        heap.push(event, at: now + 1 + random.below(options.delayMax))
        if random.chance(options.straysPercent, in: 100), !Self.comesOnce(event) {
            heap.push(event, at: now + 1 + random.below(Self.restMillis - 1_000))
        }
    }

    /// A connection brings nothing twice. Coordinators do, but never a put.
    private static func comesOnce(_ event: Event) -> Bool {
        switch event {
        case .request(let message), .response(let message, _):
            if case .key(_, .put) = message.body { true } else { false }
        default: true
        }
    }

    func receive(_ message: QuorumMessage) throws(Violation) {
        let index = position(message.to)
        guard members[index].isUp else {
            // The connection is refused.
            if case .key = message.body { reply(.key(.notTaken), to: message) }
            return
        }
        guard !members[index].isPaused else { return members[index].inbox.append(message) }
        guard let response = try result(message, at: index) else { return }
        let member = members[index]
        let at = max(member.diskFreeAt, now + random.below(options.diskMax))
        members[index].diskFreeAt = at
        var due: QuorumResponse? = response
        if canary == .lyingDisk {
            reply(response, to: message)
            due = nil
        }
        heap.push(.synced(message.to, run: member.run, member.state, message, due), at: at)
    }

    private func result(
        _ message: QuorumMessage, at index: Int
    ) throws(Violation) -> QuorumResponse? {
        let core = members[index].state.core
        let epoch = canary == .anyEpoch ? core.epoch : message.epoch
        switch message.body {
        case .adopt:
            members[index].adopt(message.epoch)
            return .adopted
        case .step(let step):
            try check(step, message)
            let floors = members[index].take(step, epoch: epoch)
            if random.chance(1, in: 2) { sweep(index) }
            return floors.map { .floors($0) }
        case .compare(let compared):
            return epoch == core.epoch ? .parts(try members[index].parts(of: compared)) : nil
        case .kept:
            return epoch == core.epoch ? .kept(members[index].kept) : nil
        case .page(let page):
            return epoch == core.epoch ? .page(members[index].page(page)) : nil
        case .copies(let entries), .fill(let entries, _, _):
            for entry in entries {
                let copy = KeyRequest.store(entry.record, isNew: false)
                let reply = try members[index].response(copy, entry.key, epoch: epoch, wallClock: 0)
                guard reply == .stored else { return .key(reply) }
            }
            guard case .fill(_, let start, let end) = message.body else { return .key(.stored) }
            let response = members[index].didCopy(from: start, to: end, epoch: epoch)
            guard case .cursor(let key) = response else { return nil }
            return .cursor(key)
        case .key(let key, let request):
            if case .store = request, placement.hintReplicas.contains(message.to),
                random.chance(options.fullPercent, in: 100)
            {
                return .key(.notTaken)
            }
            if canary == .writeBelowFloor, case .store(let record, isNew: true) = request,
                epoch == core.epoch, members[index].state.records[key] == nil
            {
                members[index].hold(record, key)
                return .key(.stored)
            }
            let clock = wallClock(members[index].skew)
            let held = members[index].state.records[key]
            var reply = try members[index].response(request, key, epoch: epoch, wallClock: clock)
            if case .forget = request, let held, members[index].state.records[key] == nil {
                try check(forgotten: held, of: key, epoch: epoch)
            }
            if case .put = reply, !putsDone.insert(message.number).inserted {
                throw Violation(description: "put \(message.number) was carried out twice")
            }
            if canary == .sealedForMissing,
                case .holding(var holding, let sealed, let isBare) = reply,
                holding.record == nil
            {
                holding.floor = sealed
                reply = .holding(holding, sealed: sealed, isBare: isBare)
            }
            if canary == .valueAlone, case .put(let record, let sequencer) = reply {
                reply = .put(Self.newValueAlone(of: record), sequencer)
            }
            return .key(reply)
        }
    }

    private func sweep(_ index: Int) {
        let before = members[index].state.records.count
        members[index].sweep(all: canary == .purgeByAge)
        report.purged += before - members[index].state.records.count
    }

    private static func newValueAlone(of record: QuorumRecord) -> QuorumRecord {
        var writer = ByteWriter()
        writer.write(record.conflicts.rawValue)
        writer.write(list: record.marks) { $0.write($1) }
        writer.write(list: record.values.suffix(1)) { writer, value in
            writer.write(value.sequencer)
            writer.write(value.bytes)
        }
        let bytes = writer.take()
        guard
            let stripped = try? ByteReader.decode(
                bytes, { (reader) throws(DatabaseError) in try QuorumRecord(from: &reader) })
        else { preconditionFailure("a record with one of its values is a record") }
        return stripped
    }

    // MARK: Faults

    func injectFault() {
        guard isFaulty else { return }
        heap.push(.fault, at: now + 20 + random.below(options.faultMax))
        let replicas = placement.owners + placement.hintReplicas
        let replica = replicas[Int(random.below(UInt64(replicas.count)))]
        switch random.below(12) {
        case 0...2: crash(replica)
        case 3: for replica in replicas { crash(replica) }
        case 4, 5: pause(replica)
        case 6...8:
            let links = random.next()
            brokenLinks = links
            heap.push(.heal(links), at: now + 50 + random.below(3_000))
        case 9: setClocks()
        case 10: restartRouter(Int(random.below(UInt64(Self.routerCount))))
        default: loseDisk(of: replica)
        }
    }

    private func crash(_ replica: ReplicaID) {
        guard members[position(replica)].isUp else { return }
        members[position(replica)].crash(wrote: canary != .lyingDisk && random.chance(1, in: 2))
        report.crashes += 1
        let isShort = random.chance(1, in: 2)
        heap.push(.restart(replica), at: now + 2 + random.below(isShort ? 100 : 4_000))
    }

    private func pause(_ replica: ReplicaID) {
        guard members[position(replica)].isUp, !members[position(replica)].isPaused else { return }
        members[position(replica)].isPaused = true
        report.pauses += 1
        heap.push(
            .resume(replica, run: members[position(replica)].run),
            at: now + 50 + random.below(5_000))
    }

    /// One at a time: the next one when all copies that a write was acknowledged for are there again.
    private func loseDisk(of replica: ReplicaID) {
        guard options.losesDisks, placement.isSettled,
            !(placement.owners + placement.hintReplicas).contains(where: { isLost($0) })
        else { return }
        members[position(replica)].lose()
        report.lostDisks += 1
    }

    private func isLost(_ replica: ReplicaID) -> Bool { members[position(replica)].isLost }

    /// Everything that arrived meanwhile is found in the socket buffers, in order.
    func resume(_ replica: ReplicaID, run: Int) throws(Violation) {
        let index = position(replica)
        guard members[index].run == run, members[index].isPaused else { return }
        members[index].isPaused = false
        let inbox = members[index].inbox
        members[index].inbox = []
        for message in inbox { try receive(message) }
    }

    func healEverything() throws(Violation) {
        isFaulty = false
        for index in keepers.indices { keepers[index] = newKeeper() }
        brokenLinks = nil
        for member in members {
            if member.isPaused { try resume(member.state.core.id, run: member.run) }
            if !member.isUp { members[position(member.state.core.id)].restart() }
        }
    }

    // MARK: Controller

    /// Replaces owners, lost ones and others. Each placement is stored before anybody hears of it.
    func control() throws(Violation) {
        heap.push(.controller, at: now + 20 + random.below(60))
        for replica in placement.owners + placement.hintReplicas where !adopted.contains(replica) {
            send(.adopt, to: replica, from: Self.controller, epoch: placement.epoch, number: 0)
        }
        if placement.joiningOwner != nil {
            // The old owner may be needed no more than before: the way back is open.
            if isFaulty, random.chance(1, in: 40) {
                try change(placement.withdrawn())
                report.withdrawals += 1
            }
        } else if !placement.isSettled {
            if placement.mayFinish(stored: adopted, options.policy) {
                try change(placement.finished())
                report.replacements += 1
            }
        } else if let lost = placement.hintReplicas.first(where: isLost) {
            let new = addMember(isFirst: false)
            try change(
                placement.withHintReplicas(placement.hintReplicas.map { $0 == lost ? new : $0 }))
        } else if let lost = placement.owners.first(where: isLost) {
            try replace(lost)
        } else if isFaulty, let odds = options.moveOdds, random.chance(1, in: odds) {
            try replace(placement.owners[Int(random.below(UInt64(options.policy.copies)))])
        }
    }

    private func replace(_ owner: ReplicaID) throws(Violation) {
        let new = addMember(isFirst: false)
        agreedBeforeFilling =
            placement.owners.map { members[position($0)].disk.core.agreed }.min() ?? .zero
        try change(placement.filling(new, for: owner))
    }

    func change(_ placement: QuorumPlacement) throws(Violation) {
        try check(placement)
        self.placement = placement
        adopted = []
    }
}
