/// A Debian package, such as Prometheus or HAProxy, whose program is run for the cluster in a separate systemd unit,
/// not in the package's own.
public struct SystemPackage: Equatable, Sendable {
    public let name: String
    /// The systemd unit in which the cluster runs this program, such as `rangekeeper-haproxy.service`.
    public let instanceUnit: String
    /// The executables that the package installs.
    public let programs: [String]
    /// The system user that the package creates.
    public let user: String

    /// The systemd unit that the package itself ships. An installation from upstream may have a unit of the same name.
    public var unit: String { name + ".service" }

    static let prometheus = SystemPackage(
        name: "prometheus", instanceUnit: Topology.Prometheus.unit,
        programs: ["/usr/bin/prometheus", "/usr/bin/promtool"], user: "prometheus")
    static let alertmanager = SystemPackage(
        name: "prometheus-alertmanager", instanceUnit: Topology.Alertmanager.unit,
        programs: ["/usr/bin/prometheus-alertmanager", "/usr/bin/amtool"], user: "prometheus")
    static let haproxy = SystemPackage(
        name: "haproxy", instanceUnit: Topology.HAProxy.unit, programs: ["/usr/sbin/haproxy"],
        user: "haproxy")

    public static let all = [prometheus, alertmanager, haproxy]
}
