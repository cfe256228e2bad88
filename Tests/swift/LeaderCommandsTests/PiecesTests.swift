import KVBase
import Testing

@testable import LeaderCommands

@Suite struct PiecesTests {
    private static let full = TransferSize.pieceBytesMax

    private func bytes(_ count: Int, _ value: Int) -> Bytes {
        Bytes(repeating: UInt8(value), count: count)
    }

    @Test(arguments: [[1], [full], [full - 1, 1], [3, 0, 2 * full, full - 3, 7], [2 * full + 1]])
    func piecesAreFullAndKeepTheBytes(sizes: [Int]) {
        let parts = sizes.enumerated().map { bytes($1, $0) }
        var pieces = Pieces()
        for part in parts { pieces.append(part) }
        let all = (0..<pieces.size.pieceCount).map { pieces[$0] }
        #expect(all.reduce(into: Bytes()) { $0 += $1 } == parts.reduce([], +))
        #expect(all.dropLast().allSatisfy { $0.count == Self.full } && !all.last!.isEmpty)
        #expect(pieces.size.byteCount == sizes.reduce(0, +))
        #expect(pieces[pieces.size.pieceCount].isEmpty)
    }

    private func isAccepted(pieces: UInt32, bytes: Int) -> Bool {
        var writer = ByteWriter()
        writer.write(pieces)
        writer.write(UInt32(bytes))
        return writer.take().withUnsafeBytes {
            var reader = ByteReader($0)
            return (try? TransferSize(from: &reader)) != nil
        }
    }

    @Test func anAnnouncedSizeBoundsTheMemoryOfItsPieces() {
        let most = TransferSize.bytesMax
        #expect(isAccepted(pieces: 1, bytes: 1) && isAccepted(pieces: 2, bytes: Self.full + 1))
        #expect(isAccepted(pieces: UInt32(most / Self.full + 1), bytes: most))
        #expect(!isAccepted(pieces: 0, bytes: 1) && !isAccepted(pieces: 1, bytes: 0))
        #expect(!isAccepted(pieces: 1, bytes: 2 * most) && !isAccepted(pieces: .max, bytes: most))
        #expect(!isAccepted(pieces: UInt32(most), bytes: most))
    }

    private func fetch(of count: Int) -> PieceFetch {
        var size = TransferSize()
        for _ in 0..<count { size.addPiece(of: 10) }
        return PieceFetch(size)
    }

    @Test func aFetchAsksForEachPieceOnceAndFewAtATime() {
        var fetch = fetch(of: 21)
        var asked: [UInt32] = []
        for index in 0..<UInt32(21) {
            asked += fetch.takeRequest() ?? 0..<0
            #expect(asked.count - Int(index) <= PieceFetch.window && !fetch.isComplete)
            let isAccepted = fetch.accept(index, byteCount: 10)
            #expect(isAccepted)
        }
        #expect(asked == Array(0..<21) && fetch.isComplete)
    }

    @Test(arguments: [[(1, 10)], [(0, 0)], [(0, 20)], [(0, 10), (1, 9)], [(0, 10), (0, 10)]])
    func aPieceThatDoesNotFitFailsTheFetch(pieces: [(UInt32, Int)]) {
        var fetch = fetch(of: 2)
        _ = fetch.takeRequest()
        let verdicts = pieces.map { fetch.accept($0, byteCount: $1) }
        #expect(verdicts == pieces.indices.map { $0 < pieces.count - 1 })
    }

    @Test func repliesSurviveTheirDivision() throws {
        var result = ProgramResult()
        // The second length lies across two pieces.
        result.replies = [bytes(Self.full - 6, 1), [], bytes(7 << 20, 2), bytes(5, 3)]
        #expect(ReplyTransfer.divide(result, as: 7) == nil)
        result.replies.append(bytes(1 << 20, 4))
        let (pieces, rest) = try #require(ReplyTransfer.divide(result, as: 7))
        var assembler = ReplyAssembler()
        for piece in pieces { #expect(piece.withUnsafeBytes { assembler.append($0) }) }
        let isEqual = assembler.replies == result.replies
        #expect(isEqual && assembler.isAtBoundary)
        try rest.withUnsafeBytes {
            var reader = ByteReader($0)
            let transfer = try ReplyTransfer(from: &reader)
            #expect(transfer.id == 7 && transfer.size.pieceCount == pieces.count)
            #expect(try ProgramResult(reader.readRaw(reader.remaining)).replies.isEmpty)
        }
        #expect(!bytes(4, 255).withUnsafeBytes { assembler.append($0) })
    }
}
