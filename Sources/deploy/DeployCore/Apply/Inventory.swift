// What `apply` manages. Every host stores a copy, so that a later run can tell what was removed
// from the topology file, and reach it.

import KVBase

public struct Inventory: Equatable, Codable, Sendable {
    /// The key under which a host stores its copy of the inventory, in the deployment's key-value state.
    public static let stateKey = "inventory"

    public struct Host: Equatable, Codable, Sendable {
        public var name: String
        public var address: String
        public var ssh: String
    }

    public struct Member: Equatable, Codable, Sendable {
        public enum Phase: String, Codable, Sendable {
            /// The daemon is being added. Its directories were empty when that began, so any data in them belongs to
            /// this cluster.
            case joining
            /// The daemon has been a member of the cluster, so empty directories mean that its data is missing.
            case joined
            case leaving
        }

        public var host: String
        public var role: DaemonRole
        public var name: String
        public var disks: [String]
        /// The address of the daemon's main port.
        public var address: String
        /// Whether the last applied topology file made the node a spare. The controller may have placed replicas on it
        /// since.
        public var isSpare: Bool
        public var phase: Phase

        init(_ daemon: Topology.Daemon, on host: Topology.Host, _ phase: Phase) {
            self.host = host.name
            address = host.address(of: daemon).description
            self.phase = phase
            (role, name, disks, isSpare) = (daemon.role, daemon.name, daemon.disks, daemon.isSpare)
        }

        public var daemon: Topology.Daemon { .init(role: role, name: name, disks: disks) }
    }

    /// The inventory's version, which rises with each change. Of two copies, the one with the higher serial is current.
    public var serial = 0
    public var name: String
    /// The cluster's ID, or nil until the controllers have answered for the first time.
    public var clusterID: String?
    /// Whether the `apply` run that creates the cluster has yet to complete.
    public var isCreating = false
    public var hosts: [Host] = []
    public var members: [Member] = []
    /// The names of the runtime settings that the topology file has set. They are reset when they disappear from it.
    public var settings: [String] = []
    /// The backup destination that `apply` has verified with a first backup. A different one triggers another backup.
    public var backup: String?
    public var restore: SiteRestore?

    init(name: String) { self.name = name }

    func member(_ daemon: Topology.Daemon) -> Member? {
        members.first { $0.role == daemon.role && $0.name == daemon.name }
    }

    mutating func put(_ member: Member) {
        let index = members.firstIndex { $0.role == member.role && $0.name == member.name }
        if let index { members[index] = member } else { members.append(member) }
    }

    mutating func markJoined(_ daemon: Topology.Daemon) {
        guard var member = member(daemon), member.phase == .joining else { return }
        member.phase = .joined
        put(member)
    }

    mutating func put(_ host: Topology.Host) {
        let entry = Host(name: host.name, address: host.address, ssh: host.ssh)
        let index = hosts.firstIndex { $0.name == host.name }
        if let index { hosts[index] = entry } else { hosts.append(entry) }
    }

    func isOfSameCluster(as other: Inventory) -> Bool {
        name == other.name
            && (clusterID == nil || other.clusterID == nil || clusterID == other.clusterID)
    }

    /// Takes the copy with the highest `serial` among the hosts' `copies` that belong to this cluster, or creates an
    /// empty inventory if there is none.
    public init(of name: String, clusterID: String? = nil, among copies: [String: Inventory]) {
        self.init(name: name)
        self.clusterID = clusterID
        self =
            copies.sorted { $0.key < $1.key }.map(\.value).filter(isOfSameCluster).max {
                $0.serial < $1.serial
            } ?? self
    }

    /// Returns a refusal for each host of the topology whose stored inventory, in `copies`, belongs to another cluster.
    public func foreignHosts(in topology: Topology, copies: [String: Inventory]) -> [ApplyRemark] {
        topology.hosts.compactMap { host in
            guard let copy = copies[host.name], !isOfSameCluster(as: copy) else { return nil }
            return ApplyRemark(
                .otherCluster, host: host.name,
                copy.name == name
                    ? "it belongs to another cluster named \(name), with the ID "
                        + "\(copy.clusterID ?? "-"); remove it from that cluster first"
                    : "it belongs to the cluster \(copy.name), not \(name); a cluster cannot be "
                        + "renamed, but the runtime setting cluster.name changes its displayed name"
            )
        }
    }

    func members(removedFrom topology: Topology) -> [Member] {
        let wanted = Set(topology.hosts.flatMap(\.daemons).map { [$0.role.rawValue, $0.name] })
        return members.filter { !wanted.contains([$0.role.rawValue, $0.name]) }
    }

    /// The addresses of all controllers in the inventory. They are needed because the active controller may be missing
    /// from the topology file, or be listed there at another address.
    public var controllerAddresses: [String] {
        members.filter { $0.role == .controller }.map(\.address)
    }

    /// Returns the inventory's hosts that the topology no longer has. A host that is still there under a new name is
    /// left out, so that the deployment lock is not taken twice on one machine.
    public func hosts(removedFrom topology: Topology) -> [Host] {
        hosts.filter { topology.host(named: $0.name) == nil && successor(of: $0, topology) == nil }
    }

    func successor(of host: Host, _ topology: Topology) -> Topology.Host? {
        topology.hosts.first { $0.address == host.address || $0.ssh == host.ssh }
    }
}

extension DaemonRole: Codable {}
