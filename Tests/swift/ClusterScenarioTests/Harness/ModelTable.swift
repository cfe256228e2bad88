// A table, and the records that it must hold.

import ShardCore
import Testing

final class ModelTable {
    let cluster: TestCluster
    let name: String
    var records = Records()

    /// Creates the table on the cluster's engine.
    convenience init(_ cluster: TestCluster, _ name: String = "t", options: [String] = []) throws {
        try cluster.reply(["KV.CREATE", name, "ENGINE", cluster.engine.description] + options)
        self.init(cluster, existing: name)
    }

    init(_ cluster: TestCluster, existing name: String) {
        self.cluster = cluster
        self.name = name
    }

    /// Writes random values to `count` keys, `step` apart.
    func fill(_ count: Int, valueBytes: Int, prefix: String = "k", step: Int = 1) throws {
        let batch = max(1, min(500, (256 << 10) / valueBytes))
        for first in stride(from: 0, to: count, by: batch) {
            try write(
                (first..<min(count, first + batch)).map {
                    (key($0 * step, prefix: prefix), cluster.randomValue(bytes: valueBytes))
                })
        }
    }

    func put(_ new: Records) throws { try write(new.sorted { $0.key < $1.key }) }

    func delete(_ keys: [String]) throws {
        for first in stride(from: 0, to: keys.count, by: 1_000) {
            let batch = keys[first...].prefix(1_000)
            let present = batch.compactMap { records.removeValue(forKey: $0) }.count
            let deleted = try cluster.reply(["HDEL", name] + batch).string
            #expect(deleted == "\(present)")
        }
    }

    func increment(_ key: String) throws {
        records[key] = "\(try #require(Int(records[key, default: "0"])) + 1)"
        #expect(try cluster.redis("HINCRBY", name, key, "1") == records[key])
    }

    /// Only a leader serves reads, so `node` is made the leader to check its copy.
    func verify(on node: String? = nil, sourceLocation: SourceLocation = #_sourceLocation) throws {
        if let node { try cluster.makeLeader(node, of: name) }
        try expectEqual(cluster.records(of: name), records, sourceLocation: sourceLocation)
    }

    private func write(_ pairs: [(key: String, value: String)]) throws {
        try cluster.reply(["HSET", name] + pairs.flatMap { [$0.key, $0.value] })
        for (key, value) in pairs { records[key] = value }
    }
}
