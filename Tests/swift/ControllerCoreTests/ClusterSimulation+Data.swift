import KVBase
import ShardCore

@testable import ControllerCore
@testable import ControllerKit

extension ClusterSimulation {
    /// Gives each group one shard that is too large to be copied beside another. The shards have `bytes`, in turn.
    func fillGroups(bytes: [UInt64] = [16 << 20]) {
        let splits = (1..<store.durable.groups.count).map { "\(100 + $0)" }
        request(900, ControllerSimulationTests.create("filling", splits: splits))
        run(for: .seconds(1))
        for (index, shard) in store.durable.shards.enumerated() {
            sizes[shard.id] = ShardReport(
                shard: shard.id, epoch: shard.epoch, bytes: bytes[index % bytes.count], records: 1)
        }
        run(for: .seconds(1))
    }
}
