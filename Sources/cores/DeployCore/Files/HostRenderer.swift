// Derives the desired state of a host from the topology.

extension Topology {
    public func desired(_ host: Host) -> DesiredHost { DesiredHost() }
}
