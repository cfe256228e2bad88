// One client whose every reply is known in advance. Any error fails the test.

import Testing

/// Reads, writes, deletes and counts records of table `t`, which starts with every second key and 750 kB.
struct SequentialLoad {
    static let keyCount = 600
    private static let valueBytes = 2_500

    let table: ModelTable
    private let client: ClientLoops

    /// The client leaves the `untouched` records alone.
    init(_ cluster: TestCluster, untouched: Records = [:]) throws {
        let table = ModelTable(cluster, existing: "t")
        if !untouched.isEmpty { try table.put(untouched) }
        try table.fill(Self.keyCount / 2, valueBytes: Self.valueBytes, step: 2)
        self.table = table
        client = ClientLoops(cluster, count: 1) { _ in
            let (command, expected) = Self.nextCommand(table)
            return Pipeline([command]) { #expect($0[0].string == expected, "\(command.prefix(3))") }
        }
    }

    func waitForProgress(_ count: Int = 200) throws { try client.waitForProgress(count) }

    /// Stops the client, and reads all records one by one and in a scan.
    func finish() throws {
        try client.stop()
        let keys = Set(table.records.keys).union((0..<Self.keyCount).map { key($0) }).sorted()
        let values = try table.cluster.pipeline(keys.map { ["HGET", "t", $0] }).map(\.string)
        expectEqual(
            Records(uniqueKeysWithValues: zip(keys, values).filter { $1 != "nil" }), table.records)
        #expect(try table.cluster.redis("HLEN", "t") == "\(table.records.count)")
        try table.verify()
    }

    private static func nextCommand(_ table: ModelTable) -> (command: [String], reply: String) {
        let key = key(table.cluster.random(below: keyCount))
        switch table.cluster.random(below: 50) {
        case 0: return (["HLEN", "t"], "\(table.records.count)")
        case 1...12:
            let value = table.cluster.randomValue(bytes: valueBytes)
            return (
                ["HSET", "t", key, value],
                table.records.updateValue(value, forKey: key) == nil ? "1" : "0"
            )
        case 13...24:
            return (["HDEL", "t", key], table.records.removeValue(forKey: key) == nil ? "0" : "1")
        default: return (["HGET", "t", key], table.records[key] ?? "nil")
        }
    }
}
