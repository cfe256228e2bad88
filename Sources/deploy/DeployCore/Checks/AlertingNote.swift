// Says when a topology file leads its alerts to nobody.

extension Topology {
    /// A note if the file has no Alertmanager. It is no check finding, because monitoring may exist outside the file,
    /// and `cluster check --strict` must accept such a file.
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
