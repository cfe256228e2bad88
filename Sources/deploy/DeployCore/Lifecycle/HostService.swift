/// A daemon, or an optional service such as Prometheus, on one host.
public struct HostService: Equatable, Sendable {
    public let host: String
    public let service: ManagedService
    /// Nil for an optional service.
    public let daemon: Topology.Daemon?

    init(_ daemon: Topology.Daemon, on host: String) {
        (self.host, service, self.daemon) = (host, ManagedService(daemon), daemon)
    }

    init(unit: String, on host: String) {
        (self.host, service, daemon) = (host, ManagedService(unit: unit), nil)
    }

    public var name: String { daemon?.name ?? String(service.unit.prefix { $0 != "." }) }

    var role: DaemonRole? { daemon?.role }
    var target: RolloutTarget? { daemon.map { RolloutTarget(host: host, daemon: $0) } }

    /// Whether one of its units starts at boot.
    func startsAtBoot(on facts: HostFacts) -> Bool {
        service.units.contains { facts.units[$0]?.isEnabled == true }
    }
}

extension Topology {
    /// The host's daemons and optional services, in starting order.
    public func services(on host: Host) -> [HostService] {
        var optional = DesiredHost()
        addOptionalServices(of: host, to: &optional)
        return host.daemons.map { HostService($0, on: host.name) }
            + optional.units.map { HostService(unit: $0, on: host.name) }
    }

    /// Returns a query for the systemd units of the host's daemons and of all optional services.
    public func serviceQuery(_ name: String) -> HostQuery {
        HostQuery(
            units: (host(named: name)?.daemons.map(\.unit) ?? []) + ManagedService.optionalUnits)
    }

    /// Returns whether `count` running controllers can elect an active controller. That takes a majority or, with etcd,
    /// one controller.
    func isControllerQuorum(_ count: Int) -> Bool {
        2 * count > controllerHosts.count
            || count > 0 && daemons(.controller).contains(where: \.daemon.usesEtcd)
    }
}
