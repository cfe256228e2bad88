import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct RecordDigestTests {
    /// Backups store digests, and replicas of different versions compare them.
    @Test(arguments: [0..<20, 200..<600, 256..<265, 131_068..<131_076])
    func batchingKeepsTheReleasedFormat(lengths: Range<Int>) {
        var generator = SeededRandom(seed: 1)
        let noise = (0..<lengths.upperBound + 40).map { _ in UInt8(generator.below(256)) }
        var (digest, expected) = (RecordDigest(), UInt64(0))
        for number in 0..<40 {
            let length = lengths.lowerBound + Int(generator.below(UInt64(lengths.count)))
            let (key, body) = ([UInt8(number)], noise[number..<number + length])
            let sequencer = Sequencer(time: generator.next(), counter: 2, node: NodeID(3))
            key.withUnsafeBytes { key in body.withUnsafeBytes { digest.add(key, sequencer, $0) } }
            let content = body.dropFirst().withUnsafeBytes(stableHash)
            expected = SeededRandom.mix(expected ^ key.withUnsafeBytes(stableHash))
            expected = SeededRandom.mix(expected &+ sequencer.time)
            expected = SeededRandom.mix(expected &+ 0x2_0000_0003)
            expected = SeededRandom.mix((expected ^ content) &+ UInt64(body.first ?? 0))
            #expect(digest.value == expected, "after record \(number)")
        }
    }
}
