// The finding that a client makes for itself when no controller is active.

extension Finding {
    /// Returns the finding for a cluster without an active controller. `unreachable` are the
    /// controllers that did not respond, and `standing` those that did.
    public static func noActiveController(unreachable: [String], standing: [String]) -> Finding {
        var parts: [String] = []
        if !unreachable.isEmpty { parts.append("no response from \(unreachable.abbreviated())") }
        if !standing.isEmpty { parts.append("\(standing.abbreviated()) cannot take over") }
        return Finding(
            .noActiveController, .critical,
            related: (unreachable.isEmpty ? standing : unreachable).map(Subject.controller),
            text: "no active controller: " + parts.joined(separator: "; "),
            advice: unreachable.isEmpty
                ? "check the network between the controllers, their disks, and etcd if they use it: kvctl controller list"
                : "start or restart them, or check the network to them; to see whether groups still have leaders: kvctl status --nodes HOST:PORT"
        )
    }
}
