import KVBase
import NodeCore
import Testing

@Suite struct KeyReservationsTests {
    private func reserving(_ attempts: [UInt64]...) -> KeyReservations {
        var request = KeyReservations.Request()
        for keyHashes in attempts { request.add(keyHashes) }
        var reservations = KeyReservations()
        reservations.reserve(request)
        return reservations
    }

    @Test func aProgramKeepsTheKeysOfAllItsAttemptsForOneRound() {
        var reservations = reserving([1], [], [2])
        #expect([1, 2, 3].map(reservations.isReserved) == [true, true, false])
        reservations.beginRound()
        #expect(!reservations.isReserved(1))
    }

    @Test func ordinaryWritesQueueBehindTransactionsUntilTheLastIsApplied() {
        var reservations = reserving([1, 2])
        reservations.didLogTransaction(using: [1], in: LogIndex(5))
        reservations.didLogTransaction(using: [1], in: LogIndex(7))
        reservations.didApply(through: LogIndex(6))
        #expect([1, 2].map(reservations.isReserved) == [false, true])
        reservations.didApply(through: LogIndex(7))
        #expect(reservations.isReserved(1))
    }
}
