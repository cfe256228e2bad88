import KVBase
import ReplicationCore
import Testing

@Suite struct WitnessTests {
    private let own = Witness.Peer.node("a")
    private let other = Witness.Peer.controller("a")
    private var peer = Witness(incarnation: 99)

    private func process(
        _ incarnation: UInt64, at counts: UInt64..., log: UInt64 = 7,
        memory: Witness.Memory = .init()
    ) -> Witness {
        var witness = Witness(memory, incarnation: incarnation)
        for count in counts { witness.observe([LogMark(log: log, count: count)]) }
        return witness
    }

    /// The subject speaks first, the peer restarts, and then it answers. Returns whether a rollback was detected.
    private mutating func meet(_ subject: inout Witness) throws -> Bool {
        _ = peer.receive(subject.statement(to: other, metadata: .unknown), from: own)
        var writer = ByteWriter()
        peer.memory.encode(into: &writer)
        peer = Witness(
            try ByteReader.decode(writer.bytes, Witness.Memory.init(from:)), incarnation: 98)
        return !subject.receive(peer.statement(to: own, metadata: .unknown), from: other).isEmpty
    }

    @Test mutating func restartsAndNewDisksAreNoRollbacks() throws {
        for var subject in [
            process(1, at: 0, 10), process(2, at: 10), process(3, at: 10, 20), process(4, at: 30),
            process(5, at: 0, log: 8), process(6, at: 30),
        ] {
            let isDetected = try meet(&subject)
            #expect(!isDetected)
        }
    }

    /// The reverted disk has been written to before it meets its witness.
    @Test mutating func aRollbackIsDetectedOnce() throws {
        var (first, reverted) = (process(1, at: 0, 10), process(2, at: 9, 50))
        var verdicts = [try meet(&first), try meet(&reverted), try meet(&reverted)]
        var later = process(3, at: 50, memory: reverted.memory)
        verdicts.append(try meet(&later))
        var again = process(4, at: 9)
        verdicts.append(try meet(&again))
        #expect(verdicts == [false, true, false, false, true])
    }

    @Test mutating func aMachineThatResumesWithItsMemoryIsDetected() throws {
        var (snapshot, running) = (process(1, at: 0, 5), process(1, at: 0, 10))
        let verdicts = [try meet(&running), try meet(&snapshot)]
        #expect(verdicts == [false, true])
    }
}
