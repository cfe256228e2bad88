import KVBase
import NodeCore
import ShardCore
import Testing

@testable import NodeRuntime

struct ShardCountTests {
    @Test(arguments: [(1, 100), (300, 10), (1_000, 3)])
    func slicesCountWhatOneScanDoes(bytesMax: Int, slices: Int) throws {
        let fixture = try StoreFixture()
        // Each has 30 bytes with its storage key.
        for number in 100..<200 { try fixture.write(fixture.bytes(.put, "k\(number)", [1]), at: 2) }
        let split = ShardCommand.split(
            ShardID(1), Epoch(1), at: Bytes("k140".utf8), into: ShardID(2))
        try fixture.apply { $0.apply(.shard(split), fixture.at(3), nil) }
        var whole = ShardCount(Array(fixture.store.state.shards.elements), in: fixture.store.id)
        var sliced = whole
        whole.countSlice(of: fixture.engine)
        for _ in 0..<slices {
            #expect(!sliced.isDone)
            sliced.countSlice(of: fixture.engine, bytesMax: bytesMax)
        }
        #expect(sliced.isDone && sliced.tallies.map(\.report) == whole.tallies.map(\.report))
        #expect(sliced.tallies.map(\.report.records) == [40, 60])
        #expect(sliced.tallies.map(\.report.bytes) == [1_200, 1_800])
    }
}
