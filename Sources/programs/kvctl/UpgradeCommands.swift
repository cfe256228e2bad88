// `upgrade status|finish|hold`: how a cluster comes from one level to the next.

import Glibc
import KVBase
import OperatorClient

extension Command {
    static let upgradeCommands: [Command] = [
        Command(
            path: ["upgrade", "status"],
            summary: "versions and levels of all daemons, and what is to be done next",
            details: """
                A level says which forms the cluster writes. The next one comes into force when all daemons have known \
                it for
                upgrade.after (kvctl config). Until then each of them can go back to the version before, with its data.
                """,
            examples: ["upgrade status --dir /tmp/rk", "upgrade status --dir /tmp/rk -o json"],
            run: { (invocation) throws(Failure) in
                print(try upgradeStatus(Cluster(invocation)), invocation, UpgradeReport.lines)
                return .ok
            }),
        Command(
            path: ["upgrade", "finish"],
            summary: "have the next level come into force now: there is no way back",
            details: """
                All daemons must run and know it. Asks on a terminal; elsewhere --yes is needed. Returns when the \
                level is in force.
                """,
            flags: [
                .option(
                    "without", "NAME,...",
                    "nodes without replicas or lost for good, and routers, that are stopped: the older version cannot come back"
                ),
                .toggle("yes", "do not ask"),
            ],
            examples: ["upgrade finish --dir /tmp/rk", "upgrade finish --yes --dir /tmp/rk"],
            run: finishUpgrade),
        Command(
            path: ["upgrade", "hold"],
            summary: "keep the level that is in force, and with it the way back",
            flags: [.toggle("end", "go on")],
            examples: ["upgrade hold --dir /tmp/rk", "upgrade hold --end --dir /tmp/rk"],
            run: holdUpgrade),
    ]

    private static func upgradeStatus(_ cluster: Cluster) throws(Failure) -> JSONValue {
        do throws(Failure) {
            return try cluster.call("upgrade.status")
        } catch {
            guard error.message.contains("no verb upgrade.status") else { throw error }
            throw Failure(
                .refused,
                "the acting controller is of version 0.1: the controllers are next, the acting one last "
                    + "(kvctl controller list)")
        }
    }

    /// An upgrade may bring several levels, which come into force one after the other.
    private static func finishUpgrade(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let names = (invocation.string("without") ?? "").split(separator: ",")
        var status = try upgradeStatus(cluster)
        var isFirst = true
        while let next = status["next"].int, isFirst || knowsAll(status, next, without: names) {
            if isFirst, !invocation.has("yes") {
                try confirm(
                    "once level \(next) is in force no daemon can go back to the version before",
                    word: "finish")
            }
            isFirst = false
            try finish(cluster, ["without": .array(names.map { .string(String($0)) })])
            status = try wait(cluster, "is not in force yet") { $0["level"].int ?? 0 >= next }
        }
        print(status, invocation) { status, _ in [status["summary"].text] }
        return .ok
    }

    private static func knowsAll(_ status: JSONValue, _ level: Int, without names: [Substring])
        -> Bool
    {
        status["daemons"].elements.allSatisfy {
            $0["highest"].int ?? 0 >= level || names.contains($0["name"].text[...])
        }
    }

    /// Asks again while the controller takes a step of its own.
    private static func finish(_ cluster: Cluster, _ arguments: JSONValue) throws(Failure) {
        let patience = Deadline(seconds: 5)
        while true {
            do throws(Failure) {
                _ = try cluster.call("upgrade.finish", arguments)
                return
            } catch {
                guard error.code == .unhealthy, !patience.hasPassed else { throw error }
                usleep(100_000)
            }
        }
    }

    private static func holdUpgrade(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let before = try upgradeStatus(cluster)["level"].int
        _ = try cluster.call(
            "config.set",
            [
                "name": .string("upgrade.hold"),
                "value": .string(invocation.has("end") ? "default" : "on"),
            ])
        let status = try wait(cluster, "is still about to come into force") {
            guard invocation.has("end") else { return $0["phase"].string != "closing" }
            // With nobody in the way the controller is about to see that it may go on.
            return $0["phase"].string != "mixed"
                || $0["daemons"].elements.contains { $0["obstacle"].string != nil }
        }
        print(status, invocation) { status, _ in [status["summary"].text] }
        guard invocation.has("end") || status["level"].int == before else {
            throw Failure(.refused, "it came into force before it could be held")
        }
        return .ok
    }

    /// Asks until `isDone`. Disks take a moment to be marked.
    private static func wait(
        _ cluster: Cluster, _ problem: String, until isDone: (JSONValue) -> Bool
    ) throws(Failure) -> JSONValue {
        let patience = Deadline(seconds: 30)
        let signals = SignalWatch()
        while true {
            let status = try upgradeStatus(cluster)
            if isDone(status) { return status }
            let isInterrupted = signals.waitForStop(milliseconds: 100)
            guard isInterrupted || patience.hasPassed else { continue }
            throw Failure(
                isInterrupted ? .interrupted : .timeout,
                "level \(status["next"].text) \(problem), and that goes on; see: kvctl upgrade status"
            )
        }
    }
}

enum UpgradeReport {
    static func lines(_ status: JSONValue, _ palette: Palette) -> [String] {
        let daemons = status["daemons"].elements
        let next = next(daemons, status["next"].int ?? 0)
        var table = TextTable([
            .text("DAEMON"), .text("VERSION"), .text("LEVELS"), .text("STATE"),
        ])
        for daemon in daemons {
            let levels = [daemon["lowest"], daemon["highest"]].compactMap(\.int)
            let obstacle = daemon["obstacle"].string ?? (daemon["up"].bool == false ? "down" : nil)
            let state = obstacle.map { palette.warning($0) } ?? "ready"
            table.add([
                daemon["name"].text, daemon["version"].string ?? "unknown",
                Set(levels).sorted().map { "\($0)" }.joined(separator: " to "),
                state + (daemon["name"].string == next?["name"].string ? ", next" : ""),
            ])
        }
        var lines = [status["summary"].text] + table.lines(palette)
        if let next {
            let unit =
                switch next["kind"].text {
                case "controller": "kvcontrollerd"
                case "node": "kvnode@\(next["name"].text)"
                default: "kvrouter"
                }
            lines.append(
                "next, on the machine of \(next["name"].text), when its package is installed: "
                    + "systemctl restart \(Shell.quote(unit))")
        }
        switch status["phase"].text {
        case "waiting":
            lines.append("sooner: kvctl upgrade finish; not yet: kvctl upgrade hold")
        case "closing": lines.append("not yet: kvctl upgrade hold")
        case "held": lines.append("to go on: kvctl upgrade hold --end")
        default: break
        }
        return lines
    }

    /// The daemon to upgrade next: they are listed in that order, but the acting controller is the last of its
    /// kind.
    private static func next(_ daemons: [JSONValue], _ level: Int) -> JSONValue? {
        let old = daemons.filter { $0["highest"].int ?? level < level }
        let kind = old.first?["kind"].string
        return old.first { $0["kind"].string == kind && $0["acting"].bool != true } ?? old.first
    }
}
