// The requests of one step of a random sample, which asks each shard separately.

import KVBase
import RedisCommands
import ShardCore

struct ShardPoll: Sendable {
    struct Estimate: Sendable {
        let shard: ShardID
        let records: Int
    }

    private struct Part: Sendable {
        let location: ShardLocation
        /// The number of draws that the shard is asked for, and that its pages have handled.
        var draws = (wanted: 1, done: 0)
        var estimate: Int?
    }

    private let sampling: ListQuery.Sampling
    private let table: TableID
    private var parts: [Part] = []

    /// Leaves out the draws from shards that no longer exist.
    init(_ sampling: ListQuery.Sampling, of named: ClusterMap.NamedTable) {
        var parts: [Part] = []
        named.index.forEachLocation { location in
            switch sampling {
            case .estimate: parts.append(Part(location: location))
            case .draws(let counts, _):
                guard let count = counts[location.shard] else { return }
                parts.append(Part(location: location, draws: (count, 0)))
            }
        }
        (self.sampling, table, self.parts) = (sampling, named.table.id, parts)
    }

    var sources: Range<UInt32> { 0..<UInt32(parts.count) }

    func shard(of source: UInt32) -> ShardID { parts[Int(source)].location.shard }

    /// The number of records in each shard; nil if a leader does not know it.
    var estimates: [Estimate]? {
        let known = parts.compactMap { part in
            part.estimate.map { Estimate(shard: part.location.shard, records: $0) }
        }
        return known.count == parts.count ? known : nil
    }

    func request(_ source: UInt32) -> ListWalk.Request {
        let part = parts[Int(source)]
        var page = ListRequest(
            parts: [ListRequest.Part(shard: part.location.shard, epoch: part.location.epoch)],
            from: [], isFromExclusive: false, to: nil, limit: UInt32(part.draws.wanted))
        switch sampling {
        case .estimate: page.sampling = .estimate
        case .draws(_, let seed):
            page.sampling = .draws(
                seed: SeededRandom.mix(seed &+ UInt64(source)), done: UInt32(part.draws.done))
        }
        return ListWalk.Request(source: source, table: table, location: part.location, page: page)
    }

    /// Returns whether the source must be asked for another page.
    mutating func receive(source: UInt32, _ page: ListPage) -> Bool {
        let index = Int(source)
        guard case .draws = sampling else {
            parts[index].estimate = page.hasMore ? nil : Int(page.count)
            return false
        }
        parts[index].draws.done += Int(page.count)
        return page.count > 0 && parts[index].draws.done < parts[index].draws.wanted
    }
}
