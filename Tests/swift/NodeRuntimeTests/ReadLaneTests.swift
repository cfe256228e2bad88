// Which reads a lane answers, with what, and which it leaves to the loop.

import KVBase
import LSMEngine
import NodeCore
import ShardCore
import TestKit
import Testing
import ValueCore
import WireProtocol

@testable import NodeRuntime

@Suite final class ReadLaneTests {
    private let directory = TemporaryDirectory()
    private let fixture: StoreFixture
    private let lane = ReadLane()
    private var queue = RequestQueue()
    private var frames = UnreadFrames()
    private var outcome = ReadLane.Outcome()

    init() throws {
        fixture = try StoreFixture(on: LSMEngine(path: directory.path + "/lsm"))
        for key in ["a", "b", "c"] { try fixture.write(put(key, Bytes(key.utf8)), at: 10) }
    }

    private func get(_ key: String, flags: OperationFlags = []) -> Bytes {
        fixture.bytes(.get, key, [], flags: flags)
    }

    private func put(_ key: String, _ value: Bytes) -> Bytes { fixture.bytes(.put, key, value) }

    private func change(_ key: String, _ action: RecordUpdate.Action) -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(action).encode(into: &writer)
        return fixture.bytes(.updateKey, key, writer.take())
    }

    /// The payload for each operation that is answered, "-" where no record is found. All others have to stay, in their
    /// order. `clock`: in milliseconds.
    private func answers(_ operations: [Bytes], clock: UInt64 = 10, waiting: String = "") throws
        -> [String?]
    {
        var writer = ByteWriter()
        for (token, operation) in operations.enumerated() {
            writer.write(UInt32(token))
            writer.writeRaw(operation)
        }
        writer.bytes.withUnsafeBytes { frames.append($0, (isRaftGroup: true, received: 7)) }
        outcome = lane.serve(
            &frames, clock: clock * 1_000_000,
            isPostponed: { Bytes($0.key) == Bytes(waiting.utf8) },
            replica: { _ in
                ReadLane.Group(
                    admission: ReadAdmission(
                        role: .leader, hasFetches: false),
                    store: fixture.store, requests: queue)
            })
        var responses = [String?](repeating: nil, count: operations.count)
        var encoded = Bytes()
        for served in outcome.groups { served.forEachFrame { encoded += $2 } }
        try encoded.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            while !reader.isAtEnd {
                let response = try Response(from: &reader)
                #expect(response.error == nil)
                responses[Int(response.token)] =
                    response.flags == .found
                    ? String(decoding: response.payload, as: UTF8.self) : "-"
            }
        }
        var left: [Bytes] = []
        try frames.read { (reader, _) throws(DatabaseError) in
            while !reader.isAtEnd {
                _ = try reader.readUInt32()
                left.append(Bytes(try ClientOperation(from: &reader).bytes))
            }
        }
        #expect(left == zip(operations, responses).filter { $1 == nil }.map(\.0))
        return responses
    }

    @Test func plainReadsAreAnsweredAndCounted() throws {
        try fixture.write(fixture.bytes(.delete, "c", []), at: 11)
        let reads = [get("a"), get("b", flags: .withoutValue), put("d", [1]), get("c")]
        #expect(try answers(reads) == ["a", "", nil, "-"])
        #expect([outcome.yield.answered, outcome.yield.left, outcome.yield.groups] == [3, 1, 1])
        var frames: [[Int]] = []
        for served in outcome.groups {
            served.forEachFrame { received, count, _ in frames.append([Int(received), count]) }
        }
        #expect(frames == [[7, 3]])
        let runs = outcome.groups.flatMap(\.tally.runs)
        let recordBytes = StorageLayout.recordHeaderByteCount + 1
        #expect(runs.map { [$0.count, $0.receivedBytes, $0.sentBytes] } == [[3, 3, recordBytes]])
    }

    @Test(arguments: [OperationFlags.acksAll, .previousImported])
    func aReadThatWantsMoreStays(flags: OperationFlags) throws {
        #expect(try answers([get("a", flags: flags), get("a"), get("b")]) == [nil, nil, "b"])
    }

    @Test func noReadOvertakesARequestForItsKey() throws {
        #expect(
            try answers([get("a"), put("a", [1]), get("b"), get("a")]) == ["a", nil, "b", nil])
        #expect(try answers([get("a"), get("b")], waiting: "a") == [nil, "b"])
        let transaction = fixture.bytes(.transact, "", [])
        #expect(try answers([get("a"), transaction, get("b")]) == ["a", nil, nil])
    }

    @Test func aReadStaysBehindAWriteThatIsUnderWay() throws {
        try fixture.with(put("a", [1])) { write in
            _ = try fixture.store.locate(write)
            _ = queue.write(write.bytes, keyHash: stableHash(fixture.store.key.bytes), .noOne)
        }
        #expect(try answers([get("a"), get("b")]) == [nil, "b"])
    }

    @Test func whatTheLoopWouldRefuseStays() throws {
        let reads = [
            fixture.bytes(.get, "a", [], epoch: Epoch(2)), fixture.bytes(.get, "a", [], shard: 2),
            fixture.bytes(.readRecord, "c", [9]), get("b"),
        ]
        #expect(try answers(reads) == [nil, nil, nil, "b"])
    }

    @Test func largeRecordsAndKeysStay() throws {
        try fixture.write(put("a", Bytes(repeating: 1, count: ReadLane.recordBytesMax)), at: 11)
        let long = String(repeating: "k", count: ReadLane.recordBytesMax + 1)
        try fixture.write(put(long, []), at: 12)
        #expect(try answers([get("a"), get(long), get("b")]) == [nil, nil, "b"])
    }

    /// Nobody may hear of an end that the log has not passed.
    @Test func aRecordThatIsOverByTheClockAloneStays() throws {
        let update = Bytes("soon".utf8).withUnsafeBytes {
            change("t", .value(ValueUpdate(.set($0), .lasting(10))))
        }
        try fixture.write(update, at: 20)
        #expect(try answers([get("t")], clock: 30) == ["soon"])
        #expect(try answers([get("t")], clock: 31) == [nil])
        try fixture.write(put("a", []), at: 31)
        #expect(try answers([get("t")], clock: 31) == ["-"])
    }

    @Test func oneRoundTakesSoManyBytes() throws {
        let count = try answers(Array(repeating: get("a"), count: 5_000)).count { $0 != nil }
        let requestBytes = 4 + get("a").count
        #expect(count == (LaneScheduler.laneBytesMax + requestBytes - 1) / requestBytes)
        #expect(outcome.yield.left == 0)
    }
}
