/// Finds zone names that are probably mistakes: unexpanded variables, and names that differ only in case. Replica
/// placement treats any two different names as separate failure domains.
enum ZoneNames {
    static func notes(_ topology: Topology) -> [ApplyRemark] {
        let unexpanded = topology.hosts.flatMap { host in
            host.zones.filter(UnexpandedVariable.occurs(in:)).map {
                ApplyRemark(
                    .zoneName, host: host.name,
                    "the zone \"\($0)\" contains a variable that was not expanded; "
                        + "write the name of the zone; a topology file has no variables")
            }
        }
        let names = Set(topology.hosts.flatMap(\.zones)).sorted()
        let spellings = Dictionary(grouping: names) { $0.lowercased() }
        return unexpanded
            + spellings.sorted { $0.key < $1.key }.map(\.value).filter { $0.count > 1 }.map {
                ApplyRemark(
                    .zoneName,
                    "the zones \($0.map { "\"\($0)\"" }.joined(separator: " and ")) differ only in "
                        + "case, but count as separate failure domains; spell each zone in one way")
            }
    }
}
