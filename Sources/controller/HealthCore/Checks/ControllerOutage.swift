// The finding that a client makes for itself when no controller is active.

extension Finding {
    /// Returns the finding for a cluster without an active controller. `unreachable` are the
    /// controllers that did not respond, and `standby` those that did.
    public static func noActiveController(unreachable: [String], standby: [String]) -> Finding {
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
