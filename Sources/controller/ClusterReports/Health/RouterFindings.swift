// Findings about routers that are missing.

import ControllerCore
import HealthCore
import KVBase

struct RouterFindings {

    /// All known routers, sorted by identity.
    var members: [RouterMember]
    var hasConnection: Bool
    var controllerAddress: String

    var findings: [Finding] { [outage].compactMap(\.self) + down + [stopped].compactMap(\.self) }

    private var outage: Finding? {
        // A frozen router keeps its connection.
        guard !hasConnection || !members.contains(where: { $0.state == .up }) else { return nil }
        return Finding(
            .noRouter, .critical, related: members.map { .router($0.identity.name) },
            text:
                "no router is \(hasConnection ? "responding" : "connected"): clients cannot reach the cluster"
                + (members.isEmpty
                    ? "" : " through \(members.map(\.identity.name).abbreviated(to: 5))"),
            advice: "start one: systemctl start kvrouter; if one runs, see whether its controllers "
                + "setting names \(controllerAddress)",
            since: members.contains { $0.state == .up } ? nil : members.map(\.since).max())
    }

    /// The findings about routers that are down: one per name, which several routers may share.
    private var down: [Finding] {
        let byName = Dictionary(grouping: members.filter { $0.state == .down }, by: \.identity.name)
        return byName.sorted { $0.key < $1.key }.map { name, routers in
            Finding(
                .routerDown, .risk, about: [.router(name)],
                text:
                    "router \(name) at \(routers.map(\.identity.resp).abbreviated(to: 5)) is down",
                advice: "restart it; if it is gone for good: " + Shell.kvctl("router remove", name),
                since: routers.map(\.since).min())
        }
    }

    /// A single finding for all stopped routers, because scaling down can stop hundreds.
    private var stopped: Finding? {
        let routers = members.filter { $0.state == .stopped }
        let names = routers.map(\.identity.name)
        guard let first = names.first else { return nil }
        return Finding(
            .routerDown, .notice, related: names.map(Subject.router),
            text: names.count == 1
                ? "router \(first) is stopped" : "routers \(names.abbreviated(to: 5)) are stopped",
            advice: "if a router is no longer needed: " + Shell.kvctl("router remove", first),
            since: routers.map(\.since).min())
    }
}
