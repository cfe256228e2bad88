// Whoever looks after a shard, and the replicas that it asks, in one process.

import KVBase
import QuorumCore
import Testing

@Suite struct AntiEntropyWorkerTests {
    /// One replica with its records.
    private struct Host {
        var core: QuorumReplica
        var records: [Bytes: QuorumRecord] = [:]
        var isUp = true
        /// Its node can be reached, whether it answers or not.
        var isConnected = true
        var isFull = false
        var refusesToCompare = false
        /// Records received in pages, and the count from which further pages are refused.
        var copied = 0
        var copiedMax = Int.max

        mutating func response(_ request: QuorumRequest) -> QuorumReply.Content {
            guard request.epoch == core.epoch else { return .key(.notTaken) }
            switch request.content {
            case .key(_, .store) where isFull: return .key(.notTaken)
            case .key(let key, let asked):
                let (reply, record) = core.response(
                    asked, epoch: request.epoch, held: records[key], wallClock: 1)
                records[key] = record
                return .key(reply)
            case .step(let step):
                let floors = core.apply(step, epoch: request.epoch, isEmpty: records.isEmpty)
                let agreed = core.agreed
                records = records.filter { !$0.value.isOver(at: agreed) }
                return floors.map { .floors($0) } ?? .key(.notTaken)
            case .compare where refusesToCompare: return .key(.notTaken)
            case .compare(let compared):
                var parts = KeyParts(compared)
                for key in sorted where compared.range.contains(key) {
                    parts.add(key, sum: records[key]!.sum(of: key))
                }
                return .parts(parts.parts)
            // As an engine that has deleted records in front.
            case .kept(nil): return .kept([], end: [])
            case .kept(let last):
                let keptMax = QuorumReply.hintsMax
                let behind = sorted.filter { key in last.map { compareBytes($0, key) < 0 } ?? true }
                return .kept(
                    behind.prefix(keptMax).map { HintedKey(key: $0, marks: records[$0]!.marks) },
                    end: behind.count > keptMax ? behind[keptMax - 1] : nil)
            case .page(let page):
                let keys = sorted.filter(page.range.contains)
                return .page(
                    RecordPage(
                        entries: keys.prefix(page.count).map {
                            .init(key: $0, record: records[$0]!)
                        },
                        end: keys.count > page.count ? keys[page.count - 1] : nil,
                        floor: core.agreed))
            case .refill: return .key(.notTaken)
            case .copies(let entries), .fill(let entries, _, _):
                guard copied < copiedMax else { return .key(.notTaken) }
                copied += entries.count
                for entry in entries {
                    let copy = KeyRequest.store(entry.record, isNew: false)
                    records[entry.key] =
                        core.response(
                            copy, epoch: request.epoch, held: records[entry.key], wallClock: 1
                        ).record
                }
                guard case .fill(_, let start, let end) = request.content else {
                    return .key(.stored)
                }
                return core.didCopy(from: start, to: end, of: .all, epoch: request.epoch)
            }
        }

        private var sorted: [Bytes] { records.keys.sorted { compareBytes($0, $1) < 0 } }
    }

    private final class World {
        var hosts: [ReplicaID: Host] = [:]
        var placement: QuorumPlacement
        var worker: AntiEntropyWorker
        var now = Instant(nanoseconds: 1_000_000_000_000)
        var random = SeededRandom(seed: 5)
        /// Of a hundred messages so many are lost.
        var lossPercent: UInt64 = 0
        var repaired = 0
        var requests = 0
        private var newestDelete = Sequencer.zero

        init(hintReplicas: [UInt32] = []) {
            placement = QuorumPlacement(
                epoch: Epoch(1), owners: [1, 2, 3].map { ReplicaID($0) },
                hintReplicas: hintReplicas.map { ReplicaID($0) })
            worker = AntiEntropyWorker(
                of: .all, ShardID(1), policy: QuorumPolicy(), placement: placement, now: now)
            for replica in placement.members { add(replica, isFirst: replica <= ReplicaID(3)) }
        }

        func replaceKeeper() {
            worker = AntiEntropyWorker(
                of: .all, ShardID(1), policy: QuorumPolicy(), placement: placement, now: now)
        }

        func add(_ replica: ReplicaID, isFirst: Bool) {
            hosts[replica] = Host(
                core: QuorumReplica(id: replica, epoch: placement.epoch, isFirst: isFirst))
        }

        func place(_ next: QuorumPlacement) {
            placement = next
            for replica in hosts.keys { hosts[replica]?.core.adopt(next.epoch) }
            worker.setPlacement(next)
        }

        func write(_ key: Bytes, _ value: Bytes?, at time: UInt64, on replicas: [UInt32]) {
            let record = QuorumRecord(
                Sequencer(time: time, counter: 0, node: NodeID(9)), value: value)
            if value == nil { newestDelete = max(newestDelete, record.newest) }
            for replica in replicas { hosts[ReplicaID(replica)]!.records[key] = record }
        }

        func run(seconds: UInt64) {
            let end = now + .seconds(seconds)
            while now < end {
                now = now + .milliseconds(100)
                var effects: [AntiEntropyWorker.Effect] = []
                worker.setUnreachable(
                    placement.members.filter { hosts[$0]?.isConnected != true }, now: now)
                worker.tick(newestDelete: newestDelete, now: now, into: &effects)
                while !effects.isEmpty {
                    let batch = effects
                    effects = []
                    for effect in batch { carryOut(effect, &effects) }
                }
            }
        }

        private func carryOut(
            _ effect: AntiEntropyWorker.Effect, _ effects: inout [AntiEntropyWorker.Effect]
        ) {
            if effect == .repaired { repaired += 1 }
            if case .send = effect { requests += 1 }
            guard case .send(let request) = effect, !random.chance(lossPercent, in: 100) else {
                return
            }
            let isUp = hosts[request.replica]?.isUp == true
            let content =
                isUp
                ? hosts[request.replica]!.response(request) : QuorumReply.Content.key(.notTaken)
            guard !random.chance(lossPercent, in: 100) else { return }
            worker.receive(
                QuorumReply(number: request.number, epoch: placement.epoch, content: content),
                now: now, into: &effects)
        }

        func set(_ replicas: UInt32..., away: Bool) {
            for replica in replicas {
                hosts[ReplicaID(replica)]!.isUp = !away
                hosts[ReplicaID(replica)]!.isConnected = !away
            }
        }

        func records(_ replica: UInt32) -> [Bytes: QuorumRecord] {
            hosts[ReplicaID(replica)]!.records
        }
    }

    private func key(_ number: Int) -> Bytes { Bytes("key-\(number)".utf8) }

    @Test(arguments: [0, 20] as [UInt64])
    func whatOwnersHoldDifferentlyIsRepaired(lossPercent: UInt64) {
        let world = World()
        world.lossPercent = lossPercent
        for number in 0..<600 {
            // Every twentieth key is missing somewhere, and every tenth of these is older elsewhere.
            let lacking = number % 20 == 0 ? UInt32(number / 20 % 3 + 1) : 0
            world.write(
                key(number), [1], at: 10, on: [1, 2, 3].filter { $0 != lacking })
            if number % 200 == 0 { world.write(key(number), [2], at: 11, on: [1]) }
        }
        world.run(seconds: 400)
        #expect(world.records(1).count == 600)
        #expect(world.records(1) == world.records(2))
        #expect(world.records(1) == world.records(3))
        #expect(world.records(3)[key(200)]?.newest.time == 11)
        #expect(world.repaired >= 30)
        if lossPercent == 0 { #expect(world.repaired == 30) }
    }

    @Test func deletesAreForgottenWhenAllOwnersHadThem() {
        let world = World()
        for number in 0..<10 { world.write(key(number), nil, at: 10, on: [1, 2]) }
        world.write(key(20), [1], at: 5, on: [1, 2, 3])
        world.hosts[ReplicaID(3)]!.isUp = false
        world.run(seconds: 1_000)
        #expect(world.records(1).count == 11)
        #expect(world.worker.silent == [ReplicaID(3)])
        world.hosts[ReplicaID(3)]!.isUp = true
        world.run(seconds: 1_000)
        for replica in 1...3 as ClosedRange<UInt32> {
            #expect(Array(world.records(replica).keys) == [key(20)])
        }
        #expect(world.worker.silent.isEmpty)
    }

    /// No substitute has what it lacks.
    @Test func anOwnerThatIsBackGetsItsWritesAndDeletesAtOnce() {
        let world = World()
        for number in 0..<100 { world.write(key(number), [1], at: 10, on: [1, 2, 3]) }
        world.run(seconds: 10)
        world.set(3, away: true)
        for number in 50..<150 {
            world.write(key(number), number < 100 ? nil : [2], at: 11, on: [1, 2])
        }
        world.run(seconds: 10)
        world.set(3, away: false)
        world.run(seconds: 1)
        #expect(world.worker.silent == [ReplicaID(3)])
        world.run(seconds: 4)
        #expect(world.records(3) == world.records(1))
        #expect(world.worker.silent.isEmpty)
    }

    /// Lost messages draw the filling out, so that some moments are in its midst.
    @Test(arguments: [1, 2, 4, 8, 16, 60] as [UInt64])
    func aNewcomerThatComesBackWithLessIsFilledAgain(after seconds: UInt64) {
        let (world, new) = (World(), ReplicaID(4))
        for number in 0..<600 { world.write(key(number), [1], at: 10, on: [1, 2, 3]) }
        world.add(new, isFirst: false)
        world.place(world.placement.filling(new, for: ReplicaID(3)))
        let older = world.hosts[new]
        world.lossPercent = 20
        world.run(seconds: seconds)
        world.set(4, away: true)
        world.run(seconds: 1)
        #expect(!world.worker.isFilled)
        world.hosts[new] = older
        world.lossPercent = 0
        world.run(seconds: 5)
        #expect(world.worker.isFilled && world.hosts[new]?.core.sealed != nil)
        #expect(world.records(4).count == 600)
    }

    enum Interruption: CaseIterable { case keeperLost, recordLost, diskRolledBack, newPlacement }

    @Test(arguments: Interruption.allCases)
    func aCopyResumesAtTheNewOwnersCursor(after interruption: Interruption) {
        let (world, new, page, total) = (World(), ReplicaID(4), QuorumReply.hintsMax, 1_500)
        for number in 0..<total { world.write(key(number), [1], at: 10, on: [1, 2, 3]) }
        world.add(new, isFirst: false)
        world.place(world.placement.filling(new, for: ReplicaID(3)))
        world.replaceKeeper()
        let empty = world.hosts[new]
        world.hosts[new]?.copiedMax = page
        world.run(seconds: 1)
        #expect(world.records(4).count == page && !world.worker.isFilled)

        switch interruption {
        case .keeperLost: world.replaceKeeper()
        case .recordLost:
            world.hosts[new]?.records[key(0)] = nil
            world.replaceKeeper()
        case .diskRolledBack:
            world.set(4, away: true)
            world.run(seconds: 1)
            world.hosts[new] = empty
        case .newPlacement: world.place(world.placement.withdrawn().filling(new, for: ReplicaID(2)))
        }
        world.hosts[new]?.copied = 0
        world.hosts[new]?.copiedMax = .max
        world.run(seconds: 5)
        #expect(world.worker.isFilled && world.records(4) == world.records(1))
        let resumes = interruption == .keeperLost || interruption == .recordLost
        #expect(world.hosts[new]?.copied == (resumes ? total - page : total))
        #expect(world.repaired == (interruption == .recordLost ? 1 : 0))
    }

    @Test func theCursorIsStoredAndPassesNoGap() throws {
        var replica = QuorumReplica(id: ReplicaID(4), epoch: Epoch(2), isFirst: false)
        func copy(_ start: Bytes, _ end: Bytes?, epoch: Epoch = Epoch(2)) throws
            -> QuorumReply.Content
        {
            var writer = ByteWriter()
            replica.encode(into: &writer)
            replica = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try QuorumReplica(from: &reader)
            }
            return replica.didCopy(
                from: start, to: end, of: KeyRange(start: [1], end: [9]), epoch: epoch)
        }
        #expect(try copy([1], [1]) == .cursor([1]))
        #expect(try copy([1], [4]) == .cursor([4]))
        #expect(try copy([1], [2]) == .cursor([4]))
        #expect(try copy([4], nil, epoch: Epoch(1)) == .key(.notTaken))
        #expect(try copy([5], nil) == .cursor([4]))
        #expect(try copy([3], nil) == .cursor(nil))
        #expect(try copy([1], [1]) == .cursor(nil))
    }

    /// It may be the one that was away.
    @Test func aNewKeeperComparesAtOnce() {
        let world = World()
        world.write(key(1), [1], at: 10, on: [2, 3])
        #expect(world.worker.silent == world.placement.owners)
        world.run(seconds: 5)
        #expect(world.records(1).count == 1 && world.worker.silent.isEmpty)
    }

    enum Trouble: CaseIterable { case away, mute, full }

    @Test(arguments: Trouble.allCases)
    func oneOwnerDoesNotKeepTheOthersApart(trouble: Trouble) {
        let world = World()
        switch trouble {
        case .away: world.set(3, away: true)
        case .mute: world.hosts[ReplicaID(3)]!.isUp = false
        case .full: world.hosts[ReplicaID(3)]!.isFull = true
        }
        for number in 0..<500 { world.write(key(number), [1], at: 10, on: [1]) }
        world.run(seconds: 20)
        #expect(world.records(2).count == 500)
        #expect(world.worker.silent == [ReplicaID(3)])
        world.set(3, away: false)
        world.hosts[ReplicaID(3)]!.isFull = false
        world.run(seconds: 45)
        #expect(world.records(3).count == 500 && world.worker.silent.isEmpty)
    }

    @Test func whatASubstituteKeepsGoesToItsOwners() {
        let world = World(hintReplicas: [4])
        world.run(seconds: 5)
        #expect(world.hosts[ReplicaID(4)]!.core.sealed != nil)
        for number in 0..<1_100 { world.write(key(number), [1], at: 10, on: [1, 2, 4]) }
        world.run(seconds: 60)
        #expect(world.records(4).isEmpty)
        #expect(world.records(3).count == 1_100)
    }

    @Test func bothSubstitutesDeliverTheirHints() {
        let world = World(hintReplicas: [4, 5])
        world.run(seconds: 15)
        world.write(key(1), [1], at: 10, on: [1, 4])
        world.write(key(2), [1], at: 10, on: [1, 5])
        world.run(seconds: 11)
        #expect(world.records(4).isEmpty && world.records(5).isEmpty)
    }

    @Test func aStoppedSubstituteDoesNotBlockTheOther() {
        let world = World(hintReplicas: [4, 5])
        world.hosts[ReplicaID(4)]!.isUp = false
        world.write(key(1), [1], at: 10, on: [1, 5])
        world.run(seconds: 60)
        #expect(world.records(5).isEmpty && world.records(3).count == 1)
    }

    /// It gets what the sources hold together, deletes included, in pages.
    @Test(arguments: [0, 20] as [UInt64])
    func aNewOwnerIsFilled(lossPercent: UInt64) {
        let world = World()
        world.lossPercent = lossPercent
        for number in 0..<5_000 { world.write(key(number), [1], at: 10, on: [1, 2, 3]) }
        for number in 0..<100 { world.write(key(number), nil, at: 11, on: [1, 2]) }
        for number in 50..<150 { world.write(key(number), [2], at: 12, on: [2, 3]) }
        let new = ReplicaID(5)
        world.add(new, isFirst: false)
        world.place(world.placement.filling(new, for: ReplicaID(3)))
        world.run(seconds: lossPercent == 0 ? 120 : 600)
        #expect(world.worker.isFilled)
        let records = world.records(5)
        #expect(records.count == 5_000)
        #expect(records.values.count { $0.values.isEmpty } == 50)
        #expect(records[key(60)]?.newest.time == 12 && records[key(200)]?.newest.time == 10)
        // Twice five pages to read, five to store; what the sources hold differently is repaired key by key.
        if lossPercent == 0 { #expect(world.requests < 2_000, "\(world.requests)") }
        world.place(world.placement.switched())
        #expect(!world.worker.isFilled)
    }

    @Test(arguments: [1, 2, 3] as [UInt32]) func aNewOwnerDoesNotWaitForTheDeadOne(dead: UInt32) {
        let world = World()
        world.write(key(1), [1], at: 10, on: [1, 2, 3])
        world.set(dead, away: true)
        let new = ReplicaID(5)
        world.add(new, isFirst: false)
        world.place(world.placement.filling(new, for: ReplicaID(dead)))
        world.run(seconds: 5)
        #expect(world.worker.isFilled && world.records(5).count == 1)
    }

    @Test func whoIsLeftFillsANewOwner() {
        let world = World()
        for number in 0..<500 { world.write(key(number), [1], at: 10, on: [1, 2, 3]) }
        for lost in [1, 2] as [UInt32] { world.hosts[ReplicaID(lost)]!.isUp = false }
        world.place(world.placement.without([ReplicaID(1), ReplicaID(2)]))
        let new = ReplicaID(5)
        world.add(new, isFirst: false)
        world.place(world.placement.filling(new, for: .none))
        world.run(seconds: 120)
        #expect(world.worker.isFilled)
        #expect(world.records(5).count == 500)
    }

    /// As beside a long move on the same disk.
    @Test func frequentRestsDoNotHideASilentOwner() {
        let world = World()
        world.hosts[ReplicaID(3)]!.refusesToCompare = true
        for number in 0..<100 { world.write(key(number), [1], at: 10, on: [1]) }
        for _ in 0..<40 {
            world.worker.throttledUntil = world.now + .milliseconds(300)
            world.run(seconds: 1)
        }
        #expect(world.records(2).count == 100 && world.worker.silent == [ReplicaID(3)])
    }

    /// Clients go first: nothing is copied or repaired before the pace allows it.
    @Test func copiesRestWhenTheyAreTold() {
        let world = World()
        for number in 0..<100 { world.write(key(number), [1], at: 10, on: [1, 2]) }
        let new = ReplicaID(5)
        world.add(new, isFirst: false)
        world.place(world.placement.filling(new, for: ReplicaID(3)))
        world.worker.throttledUntil = world.now + .seconds(60)
        world.run(seconds: 50)
        #expect(world.worker.isThrottled && world.records(5).isEmpty)
        world.run(seconds: 20)
        #expect(world.worker.isFilled && !world.worker.isThrottled)
        #expect(world.records(5).count == 100)
    }
}
