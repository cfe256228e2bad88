// The systemd units that start and stop together, and the markers of what they still have to load.

public struct ManagedService: Equatable, Sendable {
    static let optionalUnits = [
        Topology.Prometheus.unit, Topology.Alertmanager.unit, Topology.HAProxy.resolverUnit,
        Topology.HAProxy.unit,
    ]

    /// This key in a host's stored state is set while systemd has yet to read a changed unit file.
    static let systemdMarker = "reload.systemd"

    public let unit: String
    /// All units of the service, in starting order.
    public let units: [String]
    /// The key in the host's stored state that marks a pending restart; `reloadMarker` marks a pending reload. Each is
    /// set before a file changes, and cleared once the service has loaded it.
    var restartMarker: String { PendingAction.restart.stateKey(unit) }
    var reloadMarker: String { PendingAction.reload.stateKey(unit) }

    init(_ daemon: Topology.Daemon) {
        unit = daemon.unit
        units = daemon.role == .router ? [RouterSocket.unit, unit] : [unit]
    }

    init(unit: String) { (self.unit, units) = (unit, [unit]) }

    /// Returns whether any of the service's units is running, starting or stopping, and so may have read its files
    /// already.
    func isStarted(on host: HostFacts) -> Bool {
        units.contains {
            !["inactive", "failed"].contains(host.units[$0]?.activeState ?? "inactive")
        }
    }

    func isActive(on host: HostFacts) -> Bool { host.units[unit]?.isActive == true }

    func isEnabled(on host: HostFacts) -> Bool {
        units.allSatisfy { host.units[$0]?.isEnabled == true }
    }
}
