import KVBase
import LeaderCommands
import Testing
import ValueCore

@Suite final class BlockedClientsTests {
    private var blocked = BlockedClients(bytesMax: 4_000)
    private var now = Instant.origin

    /// Clients below 10 are at one router, and the others at another.
    private func id(_ number: UInt64) -> BlockedClients.ID {
        .init(router: number < 10 ? 1 : 2, number: number)
    }

    private func names(_ keys: String) -> [HashedBytes] { keys.utf8.map { HashedBytes([$0]) } }

    /// Each character of `keys` is a key.
    private func add(
        _ number: UInt64, _ keys: String, since: UInt64? = nil, role: Wait.Role = .pop(.list)
    ) {
        blocked.add(
            id(number), on: names(keys), role: role, user: "a", since: since ?? number)
    }

    private func write(_ key: String, _ kind: ValueKind?, isFinal: Bool = true) -> [UInt64] {
        blocked.didWrite(names(key)[0], leaving: kind, isFinal: isFinal, now: now).map(\.number)
    }

    private func remove(_ numbers: UInt64...) -> [UInt64] {
        blocked.remove(numbers.map(id), now: now).map(\.number)
    }

    @Test func eachWriteWakesTheOldestConsumerAndAllReaders() {
        for number in [3, 1, 2] as [UInt64] { add(number, "qq") }
        for number in [4, 5] as [UInt64] { add(number, "sq", role: .reader) }
        #expect(write("s", nil) == [4, 5])
        #expect(write("q", .string) == [])
        #expect(write("q", .list) == [1])
        #expect(write("q", .list) == [2])
    }

    @Test func aWriteWakesOnlyAPopOfItsKind() {
        add(1, "q", role: .pop(.sortedSet))
        for number in [2, 3] as [UInt64] { add(number, "q") }
        #expect(write("q", .list) == [2])
        // It renews its wait, which says nothing about the list.
        add(1, "q", role: .pop(.sortedSet))
        #expect(remove(2) == [3])
        #expect(write("q", .sortedSet) == [1])
    }

    @Test(arguments: [ValueKind.stream, .string, nil])
    func theConsumersOfEachGroupTakeTurns(after kind: ValueKind?) {
        for (number, group) in zip(UInt64(1)..., "gghgg".utf8) {
            blocked.add(
                id(number), on: names("s"), role: .groupConsumer([group]), user: "a", since: number
            )
        }
        #expect(write("s", kind) == [1, 3])
        #expect(remove(1, 3) == [2])
        // It has found nothing, so the others would not either.
        blocked.add(
            id(2), on: names("s"), role: .groupConsumer(Bytes("g".utf8)), user: "a", since: 2)
        #expect(remove(2) == [])
        #expect(write("s", kind) == [4])
    }

    @Test func aClientThatFindsNothingKeepsItsPlace() {
        for number in [1, 2] as [UInt64] { add(number, "q", since: 7) }
        #expect(write("q", .list) == [1])
        add(1, "q", since: 7)
        #expect(write("q", .list) == [1])
    }

    @Test func aTurnPassesOnOnlyWhileElementsMayRemain() {
        for number in 1...6 as ClosedRange<UInt64> { add(number, "q") }
        #expect(write("q", .list) == [1])
        #expect(remove(1, 2) == [3])
        #expect(write("q", .list) == [4])
        // The fourth still has the turn.
        #expect(remove(3) == [])
        #expect(write("q", nil, isFinal: false) == [])
        #expect(remove(4) == [5])
        #expect(write("q", nil) == [])
        #expect(remove(5) == [])
    }

    @Test func aClientThatPopsAnotherKeyPassesItsTurnOn() {
        add(1, "pq")
        add(2, "q")
        #expect(write("q", .list) == [1])
        #expect(write("p", .list) == [])
        #expect(write("p", nil) == [])
        #expect(remove(1) == [2])
    }

    @Test func aStalledRouterDelaysAKeyOnce() {
        for (since, number) in zip(UInt64(1)..., [1, 2, 11, 3, 12] as [UInt64]) {
            add(number, "q", since: since)
        }
        #expect(write("q", .list) == [1])
        #expect(blocked.passOverStalled(now: now + .milliseconds(999)).isEmpty)
        now = now + BlockedClients.turnMax
        #expect(blocked.passOverStalled(now: now).map(\.number) == [2, 3, 11])
        #expect(remove(11) == [12])
    }

    @Test func aUserThatFillsTheMemoryLeavesRoomForAnother() {
        var count: UInt64 = 0
        while count < 100, blocked.hasRoom(for: id(count), on: names("q"), user: "a") {
            add(count, "q")
            count += 1
        }
        #expect(count == 10)
        #expect(blocked.hasRoom(for: id(0), on: names("q"), user: "a"))
        #expect(blocked.hasRoom(for: id(count), on: names("q"), user: "b"))
        _ = remove(0)
        #expect(blocked.hasRoom(for: id(count), on: names("q"), user: "a"))
    }
}
