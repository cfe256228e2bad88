// A block that spans groups: its parts, their retries, and its results.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct DividedBlockTests {
    private var fixture = PlanFixture()

    init() { for index in 0..<2 { fixture.tables[index].transactionScope = .shard } }

    private func block(_ operations: String..., valueBytesMax: Int = 1_000) -> DividedBlock {
        DividedBlock(fixture.plan(operations), in: fixture.map, valueBytesMax: valueBytesMax)
    }

    /// As a node reads each request: its group, then `shard.epoch key=value` for each operation.
    private func seen(_ requests: [DividedBlock.Request]) throws -> [String] {
        try requests.map { request in
            try request.value.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                let operations = try Transaction(from: &reader).operations
                #expect(operations.allSatisfy { $0.group == request.route.location.group })
                let texts = operations.map {
                    "\($0.shard.rawValue).\($0.epoch.rawValue) \(text($0.key))=\(text($0.value))"
                }
                return "\(request.route.location.group.rawValue): \(texts.joined(separator: ", "))"
            }
        }
    }

    private func text(_ bytes: UnsafeRawBufferPointer) -> String {
        String(decoding: bytes, as: UTF8.self)
    }

    private func commit(_ part: UInt32, _ values: [String], in block: inout DividedBlock) {
        var response = ByteWriter()
        response.write(list: values) { writer, value in
            Bytes(value.utf8).withUnsafeBytes {
                TransactionResponse(found: true, sequencer: .zero, payload: $0).encode(
                    into: &writer)
            }
        }
        response.bytes.withUnsafeBytes { block.commit(part, $0) }
    }

    private func values(_ block: DividedBlock) -> [String] {
        block.withResponses { $0.map { text($0.answer.payload) } }
    }

    private func errors(_ block: DividedBlock) -> [ErrorCode?] {
        block.withResponses { $0.map { $0.answer.error } }
    }

    @Test func onlyUnwatchedBlocksOnTablesWithTheOptionAreDivisible() {
        #expect(fixture.plan(["a d", "b x"]).isDivisible(in: fixture.map))
        for operations in [["watch a d", "a x"], ["a d", "a x", "c d"], ["a d", "_keys d"], []] {
            #expect(!fixture.plan(operations).isDivisible(in: fixture.map))
        }
    }

    @Test func aStalePartIsDividedAgainAlone() throws {
        var block = block("a x 1", "a d 2", "b i 3", "a d 4", "b y 5")
        #expect(
            try seen(block.start()) == ["2: 12.1 x=1, 22.1 y=5", "1: 10.1 d=2, 21.1 i=3, 10.1 d=4"])
        commit(0, ["1", "5"], in: &block)
        var moved = fixture
        (moved.shards[1].group, moved.epoch) = (3, 2)
        let requests = block.reroute(1, in: moved.map)
        #expect(try seen(requests) == ["1: 10.2 d=2, 10.2 d=4", "3: 21.2 i=3"])
        #expect(requests.map(\.part) == [2, 3])
        // Neither an applied part nor a replaced one can be sent again.
        for part in 0...UInt32(1) { #expect(block.reroute(part, in: moved.map).isEmpty) }
        commit(3, ["3"], in: &block)
        #expect(!block.isFinished)
        commit(2, ["2", "4"], in: &block)
        #expect(block.failure == nil && values(block) == ["1", "2", "3", "4", "5"])
    }

    @Test(arguments: [ErrorCode.overloaded, .unknownOutcome])
    func theBlockFailsAsAWholeOnlyIfNothingWasApplied(code: ErrorCode) {
        var block = block("a d 1", "a x 2")
        _ = block.start()
        block.fail(0, DatabaseError(.deadlineExceeded, "late"))
        block.fail(1, DatabaseError(code, "other"))
        #expect(block.failure?.code == (code == .unknownOutcome ? nil : .deadlineExceeded))
        #expect(errors(block) == [.deadlineExceeded, code] && values(block) == ["late", "other"])
    }

    @Test func aRetryFollowsASwapButNotADrop() throws {
        var block = block("a d 1", "b d 2", "a x 3")
        _ = block.start()
        var changed = fixture
        (changed.tables[0].name, changed.tables[2].name) = ("c", "a")
        changed.tables[1].id = TableID(5)
        #expect(try seen(block.reroute(0, in: changed.map)) == ["1: 30.1 d=1"])
        for part in 1...UInt32(2) { commit(part, [""], in: &block) }
        #expect(errors(block) == [nil, .overloaded, nil])
    }

    @Test func readsAreLimitedAcrossPartsAndAnInvalidResponseIsAnUnknownOutcome() {
        var large = block("a d", "a x", "a y 1", valueBytesMax: 5)
        _ = large.start()
        commit(0, ["abc"], in: &large)
        commit(1, ["def", "old"], in: &large)
        #expect(errors(large) == [nil, .tooLarge, nil])

        var invalid = block("a d 1", "a x 2")
        _ = invalid.start()
        commit(0, [], in: &invalid)
        commit(1, [""], in: &invalid)
        #expect(errors(invalid) == [.unknownOutcome, nil])
    }
}
