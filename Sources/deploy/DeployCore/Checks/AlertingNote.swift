// Says when a topology file leads its alerts to nobody.

extension Topology {
    /// A note that alerts reach nobody, if the topology file has no Prometheus or no Alertmanager, and otherwise nil.
    /// It is not a `CheckFinding`, because monitoring may exist outside the file, and `cluster check --strict` must
    /// accept such a file.
    public var alertingNote: ApplyRemark? {
        guard let prometheus else {
            return ApplyRemark(
                .noAlerts,
                "the file sets up no alerts; unless your own Prometheus watches this cluster, add "
                    + "`prometheus` and `alertmanager`")
        }
        guard alertmanager == nil, prometheus.alertmanagers.isEmpty else { return nil }
        return ApplyRemark(
            .noAlerts,
            "Prometheus sends its alerts to nobody; add `alertmanager` with a receiver, or name an "
                + "existing one in `alertmanagers` under `prometheus`")
    }
}
