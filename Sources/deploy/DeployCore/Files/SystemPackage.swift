/// A package of the distribution whose program the cluster runs in a unit of its own.
public struct SystemPackage: Equatable, Sendable {
    public let name: String
    /// The unit of the cluster's instance.
    public let instanceUnit: String
    /// The executables that the package installs.
    public let programs: [String]
    /// The system user that the package creates.
    public let user: String

    /// The package's own unit. An installation from upstream may have one of the same name.
    public var unit: String { name + ".service" }
    public var instanceUnitPath: String { "/etc/systemd/system/\(instanceUnit)" }

    /// This key in a host's stored state is set once no mask of `unit` can stem from release 0.4, which masked the
    /// units of the packages that it installed.
    var maskReviewedKey: String { "mask-reviewed.\(unit)" }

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
    static let maskedByRelease4 = [prometheus, haproxy]
}
