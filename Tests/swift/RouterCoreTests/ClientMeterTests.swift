// What a router counts of each client and shard.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct ClientMeterTests {
    @Test func connectionsOfOneNameCountTogether() {
        var meter = ClientMeter()
        let tickets = ["cart", "report", "cart"].map { meter.ticket(for: $0) }
        meter.count(isWrite: true, bytes: 100, of: ShardID(1), by: tickets[0])
        meter.count(isWrite: false, bytes: 5, of: ShardID(1), by: tickets[2])
        meter.count(isWrite: false, bytes: 0, of: ShardID(2), by: tickets[1])
        meter.add(bytes: 50_000, time: NodeTime(timed: 400_000), of: ShardID(2), by: tickets[1])
        func told(_ name: String, _ shard: UInt32, _ heat: Heat) -> ClientHeat {
            ClientHeat(name: name, shards: [ShardHeat(shard: ShardID(shard), heat: heat)])
        }
        #expect(
            meter.takeReport() == [
                told("report", 2, Heat(reads: 1, bytes: 50_000, time: 410)),
                told("cart", 1, Heat(reads: 1, writes: 1, bytes: 105, time: 67)),
            ])
        #expect(!meter.isValid(tickets[0]) && !meter.isValid(ClientMeter.Ticket()))
        #expect(meter.takeReport().isEmpty)
    }

    @Test func furtherShardsStandTogether() {
        var meter = ClientMeter()
        let ticket = meter.ticket(for: "wide")
        for shard in 1...UInt32(5_000) {
            meter.count(isWrite: false, bytes: 0, of: ShardID(shard), by: ticket)
        }
        let shards = meter.takeReport()[0].shards
        #expect(shards.count == 4_097 && shards.last?.shard == ShardID.none)
        #expect(shards.reduce(0) { $0 + $1.heat.reads } == 5_000)
    }

    @Test func theBusiestOfThoseThatHadRoomAreTold() {
        var meter = ClientMeter()
        for number in 0..<20_000 {
            let ticket = meter.ticket(for: "pod-\(number)")
            meter.count(isWrite: true, bytes: number * 500, of: ShardID(1), by: ticket)
        }
        #expect(meter.takeReport().map(\.name) == (16_128..<16_384).reversed().map { "pod-\($0)" })
    }
}
