// A simulated cluster with the layout of a playground: its daemons by name, and one client.

import Glibc
import KVBase
import RESP
import ShardCore
import SimulatedHosts
import Testing

@testable import ClusterSimulator

/// Repair is postponed and the other rules are off, so that only the test starts operations.
/// `RANGEKEEPER_SEED` selects other schedules and workloads.
final class TestCluster {
    private static let seed =
        getenv("RANGEKEEPER_SEED").flatMap { UInt64(String(cString: $0)) } ?? 1
    /// Values are cut from this text, which the engines cannot compress much.
    private static let noise: Bytes = {
        var random = SeededRandom(seed: 1)
        return (0..<(2 << 20) / 8).map { _ in
            random.next() & 0x3F3F_3F3F_3F3F_3F3F + 0x3030_3030_3030_3030
        }.withUnsafeBytes(Bytes.init)
    }()

    let simulation: SimulatedCluster
    /// For new tables.
    let engine: EngineKind
    private var generator = SeededRandom(seed: seed)
    private var connections: [Int: RedisConnection] = [:]

    /// With an `engine`, nodes run RocksDB and LMDB. Otherwise their engines are simulated. Each `site` has its own
    /// cluster ID.
    init(
        engine: EngineKind? = nil, nodes: Int = 3, spares: Int = 1, routers: Int = 1,
        groups: Int = 2, disks: Int = 1, controllers: Int = 1,
        hasController: Bool = true, hasBackup: Bool = false, hasHandovers: Bool = false,
        nodeSettings: [String: String] = [:], controllerSettings: [String: String] = [:],
        site: UInt64 = 0
    ) throws {
        let directory = ScratchDirectory()
        var configuration = ClusterConfiguration(
            seed: Self.seed &+ site, nodes: nodes, spares: spares,
            controllers: hasController ? controllers : 0,
            routers: routers,
            disksPerNode: disks, realEngines: engine != nil, nodeSettings: nodeSettings,
            controllerSettings: [
                "groups.initial": "\(groups)", "repair.after": "10m", "node.down.after": "2s",
                "gray.detection": "off", "traffic.detection": "off",
            ],
            runtimeSettings: hasController ? ["split.hot": "off", "rebalance": "off"] : [:])
        configuration.controllerSettings.merge(controllerSettings) { $1 }
        if nodes == 1 { configuration.controllerSettings["replicas.default"] = "1" }
        configuration.hasHandovers = hasHandovers
        if hasBackup {
            let path = directory.subdirectory("backup")
            configuration.nodeSettings["data-backup.to"] = path
            configuration.controllerSettings["data-backup.to"] = path
        }
        self.engine = engine ?? .lsm
        simulation = SimulatedCluster(configuration, in: directory)
        try simulation.start()
    }

    deinit {
        simulation.shutDown()
        simulation.directory.remove()
    }

    func random(below bound: Int) -> Int { Int(generator.below(UInt64(bound))) }

    /// Up to 1 MiB.
    func randomValue(bytes: Int) -> String {
        let start = random(below: 1 << 20)
        return String(decoding: Self.noise[start..<start + bytes], as: UTF8.self)
    }

    // MARK: Time

    func run(for duration: Nanoseconds) throws { try simulation.run(for: duration) }

    /// Stops right after the event that makes the condition true.
    func wait(_ what: @autoclosure () -> String, until condition: () -> Bool) throws {
        try simulation.wait(what(), until: condition)
    }

    /// For conditions that are expensive, or that send requests.
    func poll(
        _ what: String, every interval: Nanoseconds = .milliseconds(50),
        until condition: () throws -> Bool
    ) throws {
        try simulation.waitUntilResolved(every: interval) {
            try condition() ? nil : "timed out waiting for \(what)"
        }
    }

    /// Returns the value once it has not changed for two seconds.
    func waitUntilConstant(_ value: () throws -> Int) throws -> Int {
        var last = -1
        try poll("a constant value", every: .seconds(2)) {
            try exchange(&last, with: value()) == last
        }
        return last
    }

    // MARK: Faults

    var nodeNames: [String] { simulation.nodes.map(\.name) }

    func isRunning(_ name: String) -> Bool {
        simulation.daemon(named: name)?.process.isRunning == true
    }

    func crash(_ name: String) throws { try crash([name]) }
    func crash(_ names: [String]) throws { for name in names { try daemon(name).crash() } }
    func start(_ name: String) throws { try start([name]) }
    func start(_ names: [String]) throws {
        for name in names { try daemon(name, isRunning: false).start() }
    }

    func restart(_ names: [String]) throws {
        try crash(names)
        try run(for: .milliseconds(100))
        try start(names)
    }

    /// SIGTERM.
    func beginStop(_ name: String) throws { try daemon(name).stop() }

    func waitForExit(_ name: String) throws { try poll("the exit of \(name)") { !isRunning(name) } }

    func whilePaused(_ names: [String], _ body: () throws -> Void) throws {
        let processes = try names.map { try daemon($0).process }
        for process in processes { process.pause() }
        defer { for process in processes { process.resume() } }
        try body()
    }

    func whilePartitioned(_ name: String, from other: String, _ body: () throws -> Void) throws {
        try simulation.block(from: daemon(name), to: daemon(other))
        try simulation.block(from: daemon(other), to: daemon(name))
        defer { simulation.healNetwork() }
        try body()
    }

    private func daemon(_ name: String, isRunning: Bool = true) throws -> any SimulatedDaemon {
        try #require(self.isRunning(name) == isRunning, "\(name)")
        return try #require(simulation.daemon(named: name))
    }

    // MARK: Redis commands

    /// Keeps one connection per router. Replies may be errors.
    func pipeline(_ commands: [[String]], router: Int = 0) throws -> [RESPReply] {
        let connection =
            connections[router].flatMap { $0.isClosed ? nil : $0 }
            ?? simulation.connect(router: router)
        connections[router] = connection
        return try simulation.pipeline(commands, on: connection)
    }

    /// An error fails the test.
    @discardableResult func reply(_ command: [String]) throws -> RESPReply {
        let reply = try pipeline([command])[0]
        if reply.isError { try simulation.fail(.service, "\(command.prefix(3)): \(reply.string)") }
        return reply
    }

    @discardableResult func redis(_ command: String...) throws -> String {
        try reply(command).string
    }

    func records(of table: String = "t") throws -> Records {
        try scan(table, options: ["LIMIT", "5000"])
    }

    /// Reads all pages of `KV.LIST`, whose keys must strictly increase.
    func scan(_ table: String, options: [String]) throws -> Records {
        var (records, cursor, last) = (Records(), "", "")
        try poll("the end of the scan", every: .zero) {
            let page = try #require(reply(["KV.LIST", table, "CURSOR", cursor] + options).elements)
            let fields = page[1].strings
            for index in stride(from: 0, to: fields.count, by: 3) {
                if fields[index] <= last {
                    Issue.record("\(fields[index]) is listed after \(last)")
                }
                last = fields[index]
                records[last] = fields[index + 1]
            }
            cursor = page[0].string
            return page[0] == .null
        }
        return records
    }
}

extension [String: String] {
    /// Nodes keep so little log that a replica which misses a megabyte needs a snapshot.
    static func shortLog(copyRate: String? = nil) -> Self {
        var settings = ["log.checkpoint": "256KiB", "log.retain": "0", "log.spill": "0"]
        settings["copy.rate"] = copyRate
        return settings
    }
}
