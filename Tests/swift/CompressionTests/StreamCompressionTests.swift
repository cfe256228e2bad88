import Compression
import KVBase
import Testing

@Suite struct StreamCompressionTests {
    enum Kind: CaseIterable {
        case gzip, zstd

        var packer: any Packer { self == .gzip ? GzipPacker() : ZstdPacker() }
        var unpacker: any Unpacker { self == .gzip ? GzipUnpacker() : ZstdUnpacker() }
    }

    /// Unpacks what comes in pieces of `pieceBytes`. Nil when something is missing at the end.
    private func unpack(
        _ packed: Bytes, _ kind: Kind, pieceBytes: Int
    ) throws(DatabaseError) -> Bytes? {
        let unpacker = kind.unpacker
        var plain: Bytes = []
        for start in stride(from: 0, to: packed.count, by: pieceBytes) {
            let piece = Bytes(packed[start..<min(start + pieceBytes, packed.count)])
            var index = 0
            while index < piece.count || unpacker.hasMore {
                let before = plain.count
                try unpacker.unpack(piece, from: &index, into: &plain)
                #expect(plain.count - before <= unpackedPieceBytes)
            }
        }
        return unpacker.isComplete ? plain : nil
    }

    /// Some of it repeats, some does not; together several pieces.
    private func sample(_ seed: UInt64) -> Bytes {
        var random = SeededRandom(seed: seed)
        var bytes = Bytes(repeating: 7, count: 700_000)
        for _ in 0..<50_000 { bytes.append(UInt8(truncatingIfNeeded: random.next())) }
        return bytes
    }

    @Test(arguments: Kind.allCases, [1_000, 1 << 20])
    func piecesComeBackWhole(kind: Kind, pieceBytes: Int) throws {
        let plain = sample(1)
        let packer = kind.packer
        var packed: Bytes = []
        // Ends within the stream, as where a file is gone on with, and an empty whole.
        for (index, start) in stride(from: 0, to: plain.count, by: 100_000).enumerated() {
            try packer.pack(
                Bytes(plain[start..<min(start + 100_000, plain.count)]), into: &packed)
            if index % 3 == 0 { try packer.end(into: &packed) }
        }
        try packer.end(into: &packed)
        try packer.end(into: &packed)
        #expect(packed.count < plain.count / 5)
        #expect(try unpack(packed, kind, pieceBytes: pieceBytes) == plain)
    }

    @Test(arguments: Kind.allCases) func whatIsCutOffOrDamagedIsNotWhole(kind: Kind) throws {
        let packer = kind.packer
        var packed: Bytes = []
        try packer.pack(sample(2), into: &packed)
        try packer.end(into: &packed)
        #expect(try unpack(Bytes(packed.dropLast()), kind, pieceBytes: 1 << 20) == nil)
        packed[packed.count - 20_000] ^= 1
        #expect(throws: DatabaseError.self) {
            _ = try unpack(packed, kind, pieceBytes: 1 << 20)
        }
    }

    @Test func gzipMayBeFilledUpWithZeros() throws {
        let packer = GzipPacker()
        var packed: Bytes = []
        try packer.pack([1, 2, 3], into: &packed)
        try packer.end(into: &packed)
        packed += Bytes(repeating: 0, count: 100)
        #expect(try unpack(packed, .gzip, pieceBytes: 16) == [1, 2, 3])
    }

    @Test func aPageIsOneMemberAndSmaller() throws {
        let text = Bytes(String(repeating: "kv_requests_total 1\n", count: 100).utf8)
        let small = try #require(Gzip.compress(text))
        #expect(small.starts(with: [0x1F, 0x8B]))
        #expect(small.count < text.count / 4)
        #expect(try unpack(small, .gzip, pieceBytes: 1 << 20) == text)
        #expect(Gzip.compress([1, 2, 3]) == nil, "what grows is not compressed")
    }
}
