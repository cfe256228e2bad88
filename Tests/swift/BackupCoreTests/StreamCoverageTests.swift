// Which replicas without a leader give a moment together, and for how long what they stored is kept.

import KVBase
import QuorumCore
import ReplicationCore
import ShardCore
import Testing

@testable import BackupCore

private func at(_ time: UInt64) -> Sequencer { Sequencer(endOf: time) }
private func ids(_ numbers: UInt32...) -> [ReplicaID] { numbers.map { ReplicaID($0) } }

/// Table 7 with two virtual ranges, to which the same happens. An entry's index is its time.
private struct Streams {
    static let partitioning = Partitioning.hash(virtualRanges: 2)
    static let first = QuorumPlacement(epoch: Epoch(1), owners: ids(1, 2, 3), hintReplicas: [])

    var archive = Archive()
    let policy: QuorumPolicy
    let table: Table

    init(_ policy: QuorumPolicy = QuorumPolicy()) {
        self.policy = policy
        table = Table(
            id: TableID(7), name: "t", partitioning: Self.partitioning, engine: .lsm, replicas: 3,
            state: .active, quorum: policy)
        archive.tables = [TableEntry(table: table, since: .zero)]
    }

    private func position(_ index: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: Term(1))
    }

    /// `placed`: by time. With the first of them the replica begins, if it `isNew`.
    mutating func run(
        _ number: UInt32, _ from: UInt64, _ through: UInt64, isNew: Bool = true,
        _ placed: [UInt64: QuorumPlacement] = [1: Streams.first]
    ) {
        var events: [RangeEvent] = []
        for (time, placement) in placed.sorted(by: { $0.key < $1.key }) {
            var kinds = [RangeEvent.Kind.placed(Ownership(placement, policy))]
            if isNew, events.isEmpty { kinds.insert(.created(Self.partitioning), at: 0) }
            for kind in kinds {
                events += Self.partitioning.virtualRanges.map { range in
                    RangeEvent(
                        index: LogIndex(time), sequencer: at(time), table: table.id, range: range,
                        kind: kind
                    ).inStream(of: ReplicaID(number))
                }
            }
        }
        let run = GroupRun(
            group: GroupID(streamOf: ReplicaID(number)), before: position(from),
            through: LogIndex(through), mark: at(through), events: events)
        archive.sets.append(ChangeSet(name: "c\(archive.sets.count)", runs: [run], parts: []))
    }

    mutating func page(_ number: UInt32, _ index: UInt64) {
        let replica = ReplicaID(number)
        for (slot, range) in Self.partitioning.virtualRanges.enumerated() {
            let header = PageHeader(
                table: TableID(streamOf: replica), partitioning: Self.partitioning,
                range: StreamKey.range(table.id, range), group: GroupID(streamOf: replica),
                position: position(index), floor: at(index), records: 0, digest: 0,
                ownership: Ownership(Self.first, policy))
            let name = "\(slot == 0 ? "p" : "q")\(number)-\(index)"
            archive.pages.append(StoredPage(name: name, bytes: 100, header: header))
        }
    }

    func copies(_ time: UInt64) -> StoredCopies {
        Coverage(archive).copies(of: table.id, Self.partitioning.virtualRanges[1], at: at(time))
    }

    var span: [UInt64]? {
        Coverage(archive).span(of: table).map { [$0.lowerBound.time, $0.upperBound.time] }
    }
}

@Suite struct StreamCoverageTests {
    @Test func asManyOwnersAsAReadAsks() {
        var streams = Streams()
        streams.run(1, 0, 90)
        streams.run(2, 0, 70)
        streams.run(3, 0, 30)
        let found = streams.copies(70)
        #expect(
            found.hasEveryWrite && found.copies.map(\.isAtRecoveryPoint) == [true, true, false])
        #expect(!streams.copies(71).isEnough && streams.copies(71).mayGrow)
        #expect(streams.span == [1, 70])
    }

    @Test func substitutesAreReadAndDoNotCount() {
        var streams = Streams()
        let placement = Streams.first.withHintReplicas(ids(8, 9))
        for (replica, end) in [(1, 90), (2, 50), (3, 40), (8, 90), (9, 90)] as [(UInt32, UInt64)] {
            streams.run(replica, 0, end, [1: placement])
        }
        #expect(streams.copies(50).copies.count == 5 && !streams.copies(60).isEnough)
        #expect(streams.span == [1, 50])
    }

    @Test func aNewcomerCountsOnceItKnowsThatItIsFilled() {
        var streams = Streams()
        let filling = Streams.first.filling(ReplicaID(4), for: ReplicaID(3))
        streams.run(1, 0, 90, [1: Streams.first, 20: filling, 40: filling.switched()])
        streams.run(2, 0, 25, [1: Streams.first, 20: filling])
        streams.run(3, 0, 10)
        streams.run(4, 19, 90, [20: filling, 45: filling.switched()])
        #expect(
            [25, 30, 42, 45].map { streams.copies($0).isEnough } == [true, false, false, true])
        #expect(streams.span == [45, 90])
    }

    /// The two others may have heard that the replacement is over, and taken a write by themselves.
    @Test func formerOwnersWillNotDoOnceReadsAskTheNewcomer() {
        var streams = Streams()
        let filling = Streams.first.filling(ReplicaID(4), for: ReplicaID(3))
        let placements =
            [1: Streams.first, 20: filling, 40: filling.switched()] as [UInt64: QuorumPlacement]
        streams.run(1, 0, 50, placements)
        streams.run(2, 0, 90, placements)
        streams.run(3, 0, 90, placements)
        streams.run(4, 19, 50, placements.filter { $0.key > 1 })
        #expect(streams.copies(50).isEnough && !streams.copies(60).isEnough)
    }

    @Test func ofAThousandFormerOwnersNoneIsReadOrKept() {
        var streams = Streams()
        var placements: [UInt64: QuorumPlacement] = [:]
        for number in UInt32(3)...1_002 {
            let time = UInt64(number) * 10
            let placement = QuorumPlacement(
                epoch: Epoch(.init(number)), owners: ids(1, 2, number), hintReplicas: [])
            placements[time] = placement
            streams.run(number, time - 1, time + 9, [time: placement])
        }
        for number in UInt32(1)...2 { streams.run(number, 0, 10_029, placements) }
        for number in [3, 500, 1_002] as [UInt32] {
            let copies = streams.copies(UInt64(number) * 10 + 5).copies
            #expect(copies.map(\.replica) == ids(1, 2, number))
        }
        streams.page(500, 5_005)
        #expect(
            Coverage(streams.archive).surplus(before: at(10_025)) == ["p500-5005", "q500-5005"])
    }

    /// They hear of each placement one after the other, and at last none of the first is left.
    @Test func noMomentIsLostWhileOwnersAreReplaced() {
        var streams = Streams()
        var placements: [UInt64: QuorumPlacement] = [1: Streams.first]
        var last = Streams.first
        for number in UInt32(1)...3 {
            let time = UInt64(number) * 100
            let filling = last.filling(ReplicaID(number + 3), for: ReplicaID(number))
            last = filling.switched().finished()
            (placements[time], placements[time + 20]) = (filling, filling.switched())
            placements[time + 40] = last
        }
        for number in UInt32(1)...6 {
            // The first three die a little before they are replaced.
            let end = number <= 3 ? UInt64(number) * 100 - 10 : 400
            let known = placements.filter {
                $0.key < end && $0.value.members.contains(ReplicaID(number))
            }.map { ($0.key + UInt64(number), $0.value) }
            streams.run(number, 0, end, Dictionary(uniqueKeysWithValues: known))
        }
        #expect((2...400).filter { !streams.copies($0).isEnough } == [2])
        #expect(streams.copies(400).copies.map(\.replica) == ids(4, 5, 6))
        #expect(streams.span == [3, 400])
    }

    @Test func othersLeadOverTheGapOfOne() {
        var streams = Streams()
        streams.run(1, 0, 20)
        streams.page(1, 30)
        streams.run(1, 30, 90, [:])
        streams.run(2, 0, 50)
        streams.page(2, 60)
        streams.run(2, 60, 90, [:])
        streams.run(3, 0, 90)
        #expect(streams.span == [1, 90])
    }

    @Test func theNewestMomentMayLieInFrontOfAGap() {
        var streams = Streams()
        streams.run(1, 0, 70)
        streams.run(2, 0, 50)
        streams.page(2, 80)
        streams.run(2, 80, 90, [:])
        streams.run(3, 0, 30)
        #expect(streams.span == [1, 50])
    }

    @Test func afterARevivalThoseThatAreLeftWillDo() {
        var streams = Streams()
        streams.run(1, 0, 90, [1: Streams.first, 50: Streams.first.without(ids(2, 3))])
        streams.run(2, 0, 20)
        streams.run(3, 0, 20)
        #expect(!streams.copies(30).isEnough && streams.copies(60).hasEveryWrite)
        #expect(streams.span == [50, 90])
    }

    @Test func whatOnlyTheAbsentMayHaveIsSaid() {
        var weak = Streams(QuorumPolicy(writes: 1, reads: 1, isWeak: true))
        for (replica, end) in [(1, 90), (2, 90), (3, 40)] as [(UInt32, UInt64)] {
            weak.run(replica, 0, end)
        }
        #expect(weak.copies(40).hasEveryWrite)
        #expect(weak.copies(50).isEnough && !weak.copies(50).hasEveryWrite)
        var sloppy = Streams(QuorumPolicy(isSloppy: true))
        for (replica, end) in [(1, 90), (2, 90), (3, 40), (8, 60)] as [(UInt32, UInt64)] {
            sloppy.run(replica, 0, end, [1: Streams.first.withHintReplicas(ids(8))])
        }
        #expect(sloppy.copies(60).hasEveryWrite)
        #expect(sloppy.copies(70).isEnough && !sloppy.copies(70).hasEveryWrite)
    }

    @Test func aLostReplicaGoesOnlyWhereOthersLeadOn() {
        var streams = Streams()
        for (replica, end) in [(1, 90), (2, 60), (3, 30)] as [(UInt32, UInt64)] {
            streams.page(replica, 10)
            streams.run(replica, 10, end, [:])
        }
        func pages(before horizon: UInt64) -> [String] {
            Coverage(streams.archive).surplus(before: at(horizon)).filter { $0.hasPrefix("p") }
        }
        #expect(pages(before: 20) == [] && pages(before: 50) == ["p3-10"])
        // These are the last way to the records.
        #expect(pages(before: 80) == [])
        streams.archive.tables[0].until = at(70)
        #expect(pages(before: 95) == ["p1-10", "p2-10", "p3-10"])
    }

    @Test func aTableBeginsWhenItWasMadeUnlessItWasRestored() {
        for (epoch, since) in [(1, 5), (2, 40)] as [(UInt32, UInt64)] {
            var streams = Streams()
            streams.archive.tables[0].since = at(40)
            let placement = QuorumPlacement(
                epoch: Epoch(epoch), owners: ids(1, 2, 3), hintReplicas: [])
            streams.run(1, 0, 90, [5: placement])
            streams.run(4, 0, 90, [60: placement.filling(ReplicaID(4), for: ReplicaID(3))])
            streams.archive.recordCreations()
            #expect(streams.archive.tables[0].since == at(since))
        }
    }

    @Test func oneThatNobodyNamedHasItsTerms() throws {
        var streams = Streams(QuorumPolicy(conflicts: .keep))
        streams.run(1, 0, 90)
        streams.page(2, 10)
        #expect(streams.archive.tables(at: nil) == [streams.table])
        streams.archive.tables = []
        let found = streams.archive.tables(at: nil)
        #expect(found.map(\.name) == ["recovered-7"] && found.first?.quorum == streams.policy)
        var writer = ByteWriter()
        streams.archive.encode(into: &writer)
        let read = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try Archive(from: &reader)
        }
        #expect(read == streams.archive)
    }
}
