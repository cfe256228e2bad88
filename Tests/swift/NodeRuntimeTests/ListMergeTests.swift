// Lists leave out what is over, and tell of what the log has to say so first.

import KVBase
import NodeCore
import ShardCore
import Testing
import ValueCore

@testable import NodeRuntime

@Suite struct ListMergeTests {
    private let fixture: StoreFixture

    /// Keys a to f, of which b ends with 110 ms, d with 120 and f with 130. The group has come to 115.
    init() throws {
        fixture = try StoreFixture()
        for (key, deadline) in [
            ("a", nil), ("b", 110), ("c", nil), ("d", 120), ("e", nil), ("f", 130),
        ]
            as [(String, UInt64?)]
        {
            var update = ByteWriter()
            ValueUpdate(
                .add(7), deadline.map { .until(Timestamp(milliseconds: $0)) } ?? .dropped
            ).encode(into: &update)
            try fixture.write(fixture.bytes(.update, key, update.bytes), at: 100)
        }
        try fixture.write(fixture.bytes(.delete, "x", []), at: 115)
    }

    private func list(
        clock: UInt64, limit: UInt32 = 100, isCountOnly: Bool = false, withoutValue: Bool = false,
        overlay: [ShardRecords.Record]? = nil
    ) throws -> ListMerge.Outcome {
        let store = fixture.store
        let request = ListRequest(
            parts: [], from: [], isFromExclusive: false, to: nil, limit: limit,
            isCountOnly: isCountOnly)
        return try ListMerge(
            engine: fixture.engine, store: store.id, parts: Array(store.state.shards.elements),
            request: request, withoutValue: withoutValue,
            time: ReadTime(group: store.state.time, clock: clock * 1_000_000),
            overlays: overlay.map { [[]: ShardRecords(target: GroupID(1), token: 1, records: $0)] }
                ?? [:]
        ).run()
    }

    private func page(_ outcome: ListMerge.Outcome) -> ListPage? {
        guard case .page(let page) = outcome else { return nil }
        return page
    }

    private func keys(_ outcome: ListMerge.Outcome) -> String? {
        page(outcome).map { String(decoding: $0.records.flatMap(\.key), as: UTF8.self) }
    }

    @Test func whatIsOverIsNeitherListedNorCounted() throws {
        #expect(try keys(list(clock: 115)) == "acdef")
        #expect(try page(list(clock: 115, isCountOnly: true))?.count == 5)
        #expect(try page(list(clock: 115, limit: 2))?.lastKey == Bytes("c".utf8))
        guard case .ending(let owned, let key) = try list(clock: 125) else {
            Issue.record("a record that is over by the clock alone was listed or left out")
            return
        }
        #expect(owned.shard.id == ShardID(1) && key == Bytes("d".utf8))
        // The group's time has come to all that the list met.
        try fixture.write(fixture.bytes(.delete, "x", []), at: 125)
        #expect(try keys(list(clock: 125)) == "acef")
    }

    @Test func aListWithoutValuesHasKindsAndDeadlines() throws {
        let records = try #require(page(try list(clock: 115, withoutValue: true))).records
        #expect(records[0].value == [0] && records[2].value == [2, 120, 0, 0, 0, 0, 0, 0, 0])
    }

    /// An older record of the former owner does not take the place of one that is over.
    @Test func theNewerRecordCountsBeforeItsDeadline() throws {
        func former(_ key: String, _ time: UInt64, _ body: Bytes) -> ShardRecords.Record {
            ShardRecords.Record(
                routedKey: Bytes(key.utf8), sequencer: fixture.at(time), body: body)
        }
        let over: Bytes = [2, 101, 0, 0, 0, 0, 0, 0, 0, 65]
        let overlay = [
            former("b", 50, [0, 65]), former("bb", 50, [0, 65]), former("c", 109, over),
            former("dd", 50, over), former("e", 109, [1]),
        ]
        let page = try #require(page(try list(clock: 115, overlay: overlay)))
        #expect(
            page.records.map { String(decoding: $0.key, as: UTF8.self) } == ["a", "bb", "d", "f"])
    }
}
