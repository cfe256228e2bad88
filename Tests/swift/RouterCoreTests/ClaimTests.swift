// Updates of names that tables claim which the router's map does not have.

import KVBase
import ShardCore
import Testing
import ValueCore

@testable import RouterCore

@Suite struct ClaimTests {
    private static let claimant = TableID(9)

    /// What SET sends.
    private static let update: String = {
        var writer = ByteWriter()
        Bytes("new".utf8).withUnsafeBytes {
            RecordUpdate(.value(ValueUpdate(.set($0)))).encode(into: &writer)
        }
        return String(decoding: writer.bytes, as: UTF8.self)
    }()

    private func gone(_ operation: SeenOperation) throws -> TableID {
        try operation.bytes.withRawBytes { (bytes) throws(DatabaseError) in
            try RecordUpdate(bytes).droppedTable
        }
    }

    private func take(_ state: Table.State, into fixture: inout RouterFixture) {
        let claimant = Table(
            id: Self.claimant, name: "a", partitioning: .range, engine: .lsm, replicas: 3,
            state: state)
        let shard = Shard(
            id: ShardID(90), table: Self.claimant, range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .active)
        let isTaken = fixture.router.apply(
            MapUpdate(
                isFull: false, from: Revision(1), to: Revision(2),
                changes: [.table(claimant), .shard(shard)]),
            now: fixture.now, into: &fixture.effects)
        #expect(isTaken)
    }

    @Test func aNameIsFreeOnceAControllerDoesNotKnowItsTable() throws {
        var fixture = RouterFixture()
        let slot = fixture.submit(.updateKey, "a", Self.update)
        let behind = fixture.submit(.readRecord, "a")
        let first = fixture.flush()
        #expect(fixture.answer(first[0], .isTable, claimant: Self.claimant) == .held)
        #expect(fixture.effects.unknownTables == [Self.claimant])
        fixture.effects.unknownTables = []
        // What came behind it for the name is answered behind it.
        #expect(fixture.answer(first[1]) == .held)

        // Meanwhile it is tried again, and nobody is asked twice.
        fixture.wait(.milliseconds(50))
        let second = fixture.flush()
        #expect(try gone(second[0]) == .none)
        #expect(fixture.answer(second[0], .isTable, claimant: Self.claimant) == .held)
        #expect(fixture.effects.unknownTables.isEmpty)
        for operation in second.dropFirst() { fixture.answer(operation) }

        fixture.router.settle(
            Self.claimant, isMapConfirmed: true, now: fixture.now, into: &fixture.effects)
        let third = fixture.flush()
        #expect(fixture.answer(third[0], .isTable, claimant: Self.claimant) == .held)
        for operation in third.dropFirst() { fixture.answer(operation) }
        fixture.wait(.zero)
        let last = fixture.flush()
        #expect(try gone(last[0]) == Self.claimant)
        #expect(last.map(\.code) == [.updateKey, .readRecord])
        #expect(last.map { fixture.answer($0).slot } == [slot, behind])
        #expect(fixture.router.pendingBytes == 0 && fixture.takeFailures() == [:])
    }

    /// A node answers the reads of an entry before its writes.
    @Test func aReadThatIsAnsweredBeforeTheUpdateInFrontOfItIsRefusedWaits() throws {
        var fixture = RouterFixture()
        take(.dropping, into: &fixture)
        let slots = [
            fixture.submit(.readRecord, "a"), fixture.submit(.updateKey, "a", Self.update),
            fixture.submit(.readRecord, "a"), fixture.submit(.updateKey, "a", Self.update),
        ]
        let first = fixture.flush()
        // Nothing is in front of this one.
        #expect(fixture.answer(first[0], claimant: Self.claimant).slot == slots[0])
        #expect(fixture.answer(first[2], claimant: Self.claimant) == .held)
        #expect(fixture.answer(first[1], .isTable, claimant: Self.claimant) == .held)
        #expect(fixture.answer(first[3], .isTable, claimant: Self.claimant) == .held)
        fixture.wait(.zero)
        let again = fixture.flush()
        #expect(again.map(\.code) == [.updateKey, .readRecord, .updateKey])
        #expect(try gone(again[0]) == Self.claimant)
        #expect(again.compactMap { fixture.answer($0).slot } == Array(slots.dropFirst()))
        #expect(fixture.router.pendingBytes == 0 && fixture.takeFailures() == [:])
    }

    @Test func aTableThatIsBeingDroppedIsGoneWithoutAQuestion() throws {
        var fixture = RouterFixture()
        take(.dropping, into: &fixture)
        let slot = fixture.submit(.updateKey, "a", Self.update)
        #expect(fixture.answer(fixture.flush()[0], .isTable, claimant: Self.claimant) == .held)
        #expect(fixture.effects.unknownTables.isEmpty)
        fixture.wait(.zero)
        let again = fixture.flush()[0]
        #expect(try gone(again) == Self.claimant)
        #expect(fixture.answer(again).slot == slot)
    }

    /// Groups may serve it still, to routers that have not heard of the drop.
    @Test(arguments: [false, true])
    func aTableThatHasLeftTheMapIsGoneOnceAControllerSaysSo(isFull: Bool) {
        var fixture = RouterFixture()
        take(.active, into: &fixture)
        #expect(fixture.router.claimant(Self.claimant) == .table)
        let isTaken = fixture.router.apply(
            MapUpdate(
                isFull: isFull, from: Revision(2), to: Revision(3),
                changes: isFull
                    ? []
                    : [.shardRemoved(ShardID(90), Self.claimant), .tableRemoved(Self.claimant)]),
            now: fixture.now, into: &fixture.effects)
        #expect(isTaken && fixture.router.claimant(Self.claimant) == .unknown)
        #expect(fixture.router.formerName(of: Self.claimant) != nil)
        fixture.router.settle(
            Self.claimant, isMapConfirmed: true, now: fixture.now, into: &fixture.effects)
        #expect(fixture.router.claimant(Self.claimant) == .gone)
    }

    /// It claims its name before it appears.
    @Test(arguments: [Table.State.creating, .active])
    func aTableThatTheMapHasKeepsItsName(state: Table.State) {
        var fixture = RouterFixture()
        let slot = fixture.submit(.updateKey, "a", Self.update)
        let first = fixture.flush()[0]
        take(state, into: &fixture)
        #expect(fixture.answer(first, .isTable, claimant: Self.claimant).slot == slot)
        #expect(fixture.effects.unknownTables.isEmpty)
    }

    @Test func whenNoControllerAnswersItIsAskedAgain() {
        var fixture = RouterFixture()
        fixture.submit(.updateKey, "a", Self.update)
        fixture.answer(fixture.flush()[0], .isTable, claimant: Self.claimant)
        fixture.effects.unknownTables = []
        fixture.router.settle(
            Self.claimant, isMapConfirmed: false, now: fixture.now, into: &fixture.effects)
        #expect(fixture.router.claimant(Self.claimant) == .unknown)
        fixture.answer(fixture.flush()[0], .isTable, claimant: Self.claimant)
        #expect(fixture.effects.unknownTables == [Self.claimant])
    }
}
