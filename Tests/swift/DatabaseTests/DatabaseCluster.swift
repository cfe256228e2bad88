// Helpers for scripted Redis sessions on a simulated cluster.

import AdminAPI
import ClusterSimulator
import ControllerCore
import KVBase
import RESP
import ShardCore
import Testing

/// A write of this value fits no inline hash.
let largestValue = String(repeating: "v", count: Limits.valueBytesMax)

extension RESPReply {
    /// Errors are reduced to their code.
    var brief: String {
        switch self {
        case .simple(let text): text
        case .error(let line): String(line.prefix { $0 != " " })
        case .integer(let number): "\(number)"
        case .bulk(let bytes): String(decoding: bytes, as: UTF8.self)
        case .array(let elements): "[\(elements.map(\.brief).joined(separator: " "))]"
        case .null: "nil"
        default: "\(self)"
        }
    }
}

extension SimulatedCluster {
    /// Sends one pipeline, by default on a new connection, and returns its replies separated by spaces.
    @discardableResult
    func say(_ script: String, on connection: RedisConnection? = nil, router: Int = 0) throws
        -> String
    {
        let used = connection ?? connect(router: router)
        defer { if connection == nil { used.close() } }
        return try pipeline(commands(script), on: used).map(\.brief).joined(separator: " ")
    }

    func expect(
        _ script: String, _ replies: String, on connection: RedisConnection? = nil, router: Int = 0,
        sourceLocation: SourceLocation = #_sourceLocation
    ) throws {
        let found = try say(script, on: connection, router: router)
        #expect(found == replies, sourceLocation: sourceLocation)
    }

    /// Changes a runtime setting, and waits until the nodes have it.
    func configure(_ name: String, _ value: String) throws {
        try admin(API.SetSetting(name: name, value: value))
        try run(for: .milliseconds(100))
    }

    func declareSharded(_ number: Int) throws {
        try admin(API.CreateTable(name: "_db\(number)", partitioning: "SLOT", virtualRanges: 4))
    }

    func shards(of number: Int) -> [Shard] {
        guard let core else { return [] }
        return core.shards.elements.filter { core.tables[$0.table]?.database == DatabaseID(number) }
    }
}

extension SimulatedCluster {
    func eval(_ script: String, _ rest: String = "0", database: Int = 0, router: Int = 0) throws
        -> RESPReply
    {
        let client = connect(router: router)
        defer { client.close() }
        let command = ["EVAL", script] + rest.split(separator: " ").map(String.init)
        return try pipeline([["SELECT", "\(database)"], command], on: client)[1]
    }

    /// Pushes enough to need several pages.
    func fillList(_ key: String, count: Int = 300, database: Int = 0) throws {
        let elements = (0..<count).map { "element-\($0)-" + String(repeating: "x", count: 40) }
        try expect(
            "SELECT \(database), RPUSH \(key) \(elements.joined(separator: " "))", "OK \(count)")
    }

    /// Of the database's shards, as their leaders last reported.
    func storedBytes(of database: Int) -> UInt64 {
        shards(of: database).reduce(0) { $0 + (core?.shards.reports[$1.id]?.bytes ?? 0) }
    }
}
