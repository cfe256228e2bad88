// The layout and settings of a simulated cluster.

/// Settings have the names and values of docs/reference/settings.md.
public struct ClusterConfiguration: Sendable {
    public var seed: UInt64
    public var nodes: Int
    public var spares: Int
    /// With 0, the test plays the controller in `SimulatedCluster.controllerProcesses[0]`.
    public var controllers: Int
    public var routers: Int
    public var disksPerNode: Int
    /// With 0, daemons have no zone.
    public var zones: Int
    /// Nodes need several batches, slices and snapshots for a few kilobytes.
    public var smallLimits: Bool
    /// RocksDB and LMDB instead of simulated engines. The seed may then not repeat exactly.
    public var realEngines: Bool
    public var nodeSettings: [String: String]
    public var controllerSettings: [String: String]
    public var routerSettings: [String: String]
    /// Set before the nodes start.
    public var runtimeSettings: [String: String]

    /// Nodes and controllers back up the data to `SimulatedCluster.backupPath`.
    public var hasDataBackup = false
    /// Even with `smallLimits`, a small program logs its effects in one entry, where each has its own sequencer.
    public var avoidsLargeCommits = false
    /// Off by default, because most tests are about copying.
    public var hasHandovers = false
    public var controllerOptions = SimulatedController.Options()

    public init(
        seed: UInt64 = 1, nodes: Int = 3, spares: Int = 0, controllers: Int = 1, routers: Int = 1,
        disksPerNode: Int = 1, zones: Int = 0, smallLimits: Bool = false, realEngines: Bool = false,
        nodeSettings: [String: String] = [:], controllerSettings: [String: String] = [:],
        routerSettings: [String: String] = [:], runtimeSettings: [String: String] = [:]
    ) {
        self.seed = seed
        self.nodes = nodes
        self.spares = spares
        self.controllers = controllers
        self.routers = routers
        self.disksPerNode = disksPerNode
        self.zones = zones
        self.smallLimits = smallLimits
        self.realEngines = realEngines
        self.nodeSettings = nodeSettings
        self.controllerSettings = controllerSettings
        self.routerSettings = routerSettings
        self.runtimeSettings = runtimeSettings
    }

    /// Adds the zone of the node or router with this number.
    func addingZone(to settings: [String: String], number: Int) -> [String: String] {
        zones == 0
            ? settings : settings.merging(["zone": "zone-\(number % zones)"]) { own, _ in own }
    }
}
