// The finding that a client makes for itself when no controller is active.

extension Finding {
    /// Returns the finding for a cluster without an active controller. `unreachable` are the
    /// controllers that did not respond, and `standby` those that did. Of these, `halted` have found that the metadata
    /// went back in time, which neither a restart nor a working network would cure.
    public static func noActiveController(
        unreachable: [String], standby: [String], halted: [String]
    ) -> Finding {
        guard halted.isEmpty else {
            var finding = Finding(
                .noActiveController, .critical, related: halted.map(Subject.controller),
                text:
                    "no active controller: \(halted.abbreviated()) halted, because the metadata has gone back in time",
                advice:
                    "stop the controllers, and put the correct metadata back or run kvctl metadata recover"
            )
            finding.runbook = "Runbooks/KVMetadataWentBack.md"
            return finding
        }
        var parts: [String] = []
        if !unreachable.isEmpty { parts.append("no response from \(unreachable.abbreviated())") }
        if !standby.isEmpty { parts.append("\(standby.abbreviated()) cannot take over") }
        return Finding(
            .noActiveController, .critical,
            related: (unreachable.isEmpty ? standby : unreachable).map(Subject.controller),
            text: "no active controller: " + parts.joined(separator: "; "),
            advice: unreachable.isEmpty
                ? "check the network between the controllers, their disks, and etcd if they use it: kvctl controller list"
                : "start or restart them, or check the network to them; to see whether groups still have leaders: kvctl status --nodes HOST:PORT"
        )
    }
}
