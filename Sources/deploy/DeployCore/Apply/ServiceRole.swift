/// A service that a topology file can give to a host besides its daemons, such as Prometheus.
struct ServiceRole {
    /// The unit of a role is `rangekeeper-NAME.service`. A unit that extends such a name only assists that role.
    static let all = ManagedService.optionalUnits.map(ServiceRole.init).filter {
        !$0.name.contains("-")
    }

    let unit: String

    var name: String { String(unit.trimmingPrefix("rangekeeper-").prefix { $0 != "." }) }
}
