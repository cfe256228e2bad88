/// A service that a topology file can give to a host besides its daemons, such as Prometheus.
struct ServiceRole {
    /// All service roles, from the optional units named `rangekeeper-NAME.service`. Helper units, whose NAME contains a
    /// hyphen, are left out.
    static let all = ManagedService.optionalUnits.map(ServiceRole.init).filter {
        !$0.name.contains("-")
    }

    let unit: String

    var name: String { String(unit.trimmingPrefix("rangekeeper-").prefix { $0 != "." }) }
}
