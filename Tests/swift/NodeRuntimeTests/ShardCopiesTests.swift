// Transactions that wait for the former owner of a shard.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@testable import NodeRuntime

struct ShardCopiesTests {
    /// Each part is answered with 10 bytes, and 20 help.
    private func objection(surelyNeeded: [Bool]) throws -> DatabaseError? {
        let parts = surelyNeeded.enumerated().map { place, isNeeded in
            ShardCopies.Page.Part(
                request: ShardReadRequest(
                    of: [UInt8(place)], in: ShardID(1), Epoch(1), from: GroupID(2), to: GroupID(1),
                    token: UInt64(place)),
                asked: .origin, isSurelyNeeded: isNeeded)
        }
        var writer = ByteWriter()
        let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
        writer.writeOperation(
            group: GroupID(1), shard: ShardID(1), epoch: Epoch(1), code: .transact, flags: [],
            expected: nil, key: nothing, value: nothing)
        var page = try writer.bytes.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            return ShardCopies.Page(
                try Operation(from: &reader), .noOne, deadline: .origin, parts: parts, bytesMax: 20)
        }
        for part in parts {
            let record = ShardRecords.Record(
                routedKey: part.request.from, sequencer: .zero, body: Bytes(repeating: 0, count: 10)
            )
            page.take(
                ShardRecords(target: GroupID(1), token: part.request.token, records: [record]))
        }
        return page.objection
    }

    @Test func recordsThatMayBeOutdatedDoNotMakeATransactionTooLarge() throws {
        #expect(try objection(surelyNeeded: [true, false]) == nil)
        #expect(try objection(surelyNeeded: [true, true, false])?.code == .overloaded)
        #expect(try objection(surelyNeeded: [true, true, true])?.code == .tooLarge)
    }
}
