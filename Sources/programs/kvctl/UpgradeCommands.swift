// `upgrade status|finish|hold`: how a cluster comes from one level to the next.

import Glibc
import KVBase
import OperatorClient

extension Command {
    static let upgradeCommands: [Command] = [
        Command(
            path: ["upgrade", "status"],
            summary: "show the progress of a rolling upgrade and the next step",
            details: """
                The format version sets which disk and wire formats the cluster writes. The next one is finalized
                once all daemons have supported it for upgrade.after (kvctl config). Until then rollback is possible:
                each daemon can run the previous release on its current data.
                """,
            examples: ["upgrade status --dir /tmp/rk", "upgrade status --dir /tmp/rk -o json"],
            run: { (invocation) throws(Failure) in
                print(try upgradeStatus(Cluster(invocation)), invocation, UpgradeReport.lines)
                return .ok
            }),
        Command(
            path: ["upgrade", "finish"],
            summary: "finalize a rolling upgrade now; rollback becomes impossible",
            details: """
                All daemons must be running and support the new format version. Returns once it is finalized.
                Asks for confirmation; --yes is required in non-interactive use.
                """,
            flags: [
                .option(
                    "without", "NAME,...",
                    "skip these stopped routers and empty or permanently lost nodes; they cannot rejoin with the old release"
                ),
                .toggle("yes", "do not ask for confirmation"),
            ],
            examples: ["upgrade finish --dir /tmp/rk", "upgrade finish --yes --dir /tmp/rk"],
            run: finishUpgrade),
        Command(
            path: ["upgrade", "hold"],
            summary: "postpone finalizing an upgrade, to keep rollback possible",
            flags: [.toggle("end", "release the hold")],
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
                "the active controller runs version 0.1: upgrade the controllers "
                    + "next, the active one last (kvctl controller list)")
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
                    "once format version \(next) is finalized, no daemon can roll back to the previous release",
                    word: "finish")
            }
            isFirst = false
            try finish(cluster, ["without": .array(names.map { .string(String($0)) })])
            status = try wait(cluster, "is not finalized yet") { $0["level"].int ?? 0 >= next }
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
        let status = try wait(cluster, "is still being finalized") {
            guard invocation.has("end") else { return $0["phase"].string != "closing" }
            // With nobody in the way the controller is about to see that it may go on.
            return $0["phase"].string != "mixed"
                || $0["daemons"].elements.contains { $0["obstacle"].string != nil }
        }
        print(status, invocation) { status, _ in [status["summary"].text] }
        guard invocation.has("end") || status["level"].int == before else {
            throw Failure(.refused, "the format version was finalized before the hold took effect")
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
                "format version \(status["next"].text) \(problem); the request stays in effect, see: kvctl upgrade status"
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
            lines.append("to finalize now: kvctl upgrade finish; to postpone: kvctl upgrade hold")
        case "closing": lines.append("to postpone: kvctl upgrade hold")
        case "held": lines.append("to resume: kvctl upgrade hold --end")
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
