// `cluster whatif`: runs the controller's rules inside kvctl, on a copy of the controller's state.

import AdminAPI
import Compression
import ControllerCore
import FleetCore
import FoundationEssentials
import Glibc
import KVBase
import OperatorClient

/// Simulates a scenario on a copy of the cluster's state.
enum WhatIfCommand {
    static let command = Command(
        path: ["cluster", "whatif"],
        summary: "simulate a node failure, more load or another change",
        details: """
            Runs the controller's rules on a simulated copy of the cluster; nothing is changed.
            Shows outages, the time until data is fully replicated, remaining risks, each node
            before and after, and the controller's decisions. All changes apply at once; with
            --until, --load and --data change linearly until then. Save the forecast with -o json
            to check it against the real outcome later with --compare FILE.
            """,
        flags: [
            .option(
                "lose", "NAME,...", "simulate the failure of these nodes, zones or controllers"),
            .option("for", "TIME", "with --lose: recover after this time, with data intact"),
            .option("fill", "NAME,...", "simulate full disks on these nodes or zones"),
            .option("add", "N", "simulate adding this many empty nodes"),
            .option(
                "load", "[TABLE=]TIMES",
                "scale the request rate of one table or all: 2x, 0.5x, +30%"),
            .option("data", "[TABLE=]TIMES", "scale the data size, in the same form as --load"),
            .option("set", "NAME=VALUE", "simulate a changed setting (see kvctl config set)"),
            .option(
                "until", "TIME", "simulate until this time: march, 2027-03-01, tomorrow, 90d"),
            .option(
                "plan", "FILE",
                "save the first possible action as a plan for: kvctl ops apply FILE"),
            .option("compare", "FILE", "compare a saved forecast with what has happened since"),
        ],
        examples: [
            "cluster whatif --lose node-3 --dir /tmp/rk",
            "cluster whatif --lose zone:a --for 10m --dir /tmp/rk",
            "cluster whatif --load 2x --data orders=3x --until march --dir /tmp/rk",
            "cluster whatif --add 2 --dir /tmp/rk",
            "cluster whatif --set split.rate=4000 --dir /tmp/rk",
            "cluster whatif --lose node-3 --dir /tmp/rk -o json > forecast.json",
            "cluster whatif --compare forecast.json --dir /tmp/rk",
        ],
        run: whatIf)

    private static func whatIf(_ invocation: Invocation) throws(Failure) -> ExitCode {
        if let file = invocation.string("compare") {
            try invocation.reject(
                invocation.command.flags.map(\.name).filter { $0 != "compare" },
                "cannot be used with --compare: the scenario comes from \(file)")
            return try compare(file, invocation)
        }
        var question = try readQuestion(invocation)
        let cluster = try Cluster(invocation)
        let (copy, controllers) = try clusterCopy(cluster)
        let names = Names(copy, controllers)
        for name in list("lose", invocation) { try simulating(names.lose(name, in: &question)) }
        for name in list("fill", invocation) { try simulating(names.fill(name, in: &question)) }
        let forecast = try simulating(Forecaster.forecast(question, about: copy, controllers))
        invocation.output.print(local: forecast) { ForecastReport($0).lines($1) }
        if let file = invocation.string("plan") {
            try writePlan(file, forecast.advice, cluster)
            Terminal.say(
                "the plan is in \(file); to carry it out: " + Shell.kvctl("ops apply", file))
        }
        return .ok
    }

    // MARK: The scenario

    /// Builds the scenario from the flags, except `--lose` and `--fill`, which need the cluster.
    private static func readQuestion(_ invocation: Invocation) throws(Failure) -> Question {
        var question = Question()
        question.added = try invocation.int("add", in: 1...100) ?? 0
        question.load = try changes("load", invocation)
        question.data = try changes("data", invocation)
        for text in invocation.strings("set") {
            let parts = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            guard parts.count == 2, !parts[0].isEmpty else {
                throw invocation.usage("--set takes NAME=VALUE, not '\(text)'")
            }
            let (name, value) = (String(parts[0]), String(parts[1]))
            if let warning = RuntimeSettingText(name: name).warning(value) {
                invocation.warn(warning)
            }
            question.settings.append(.init(name: name, value: value))
        }
        if let until = try invocation.futureTime("until") {
            let seconds = UInt64(clamping: Int(until / 1_000) - time(nil))
            try invocation.require(
                seconds <= Forecaster.secondsMax, "--until must be at most five years ahead")
            question.seconds = max(1, seconds)
        }
        if let away = try invocation.seconds("for") {
            try invocation.require(
                invocation.has("lose"),
                "--for requires --lose: it is the duration of the simulated failure")
            question.away = max(1, UInt64(away))
        }
        let isAsked = !list("lose", invocation).isEmpty || !list("fill", invocation).isEmpty
        try invocation.require(
            isAsked || !question.isEmpty || question.seconds != nil,
            "no scenario given: pass --lose, --fill, --add, --load, --data or --set")
        return question
    }

    private static func list(_ flag: String, _ invocation: Invocation) -> [String] {
        invocation.strings(flag).flatMap { $0.split(separator: ",").map(String.init) }
    }

    private static func changes(
        _ flag: String, _ invocation: Invocation
    ) throws(Failure) -> [Question.Change] {
        var changes: [Question.Change] = []
        for text in invocation.strings(flag) {
            let parts = text.split(separator: "=", omittingEmptySubsequences: false)
            let table = parts.dropLast().joined(separator: "=")
            guard let percent = share(parts.last ?? ""), parts.count == 1 || !table.isEmpty else {
                throw invocation.usage(
                    "--\(flag) takes TIMES or TABLE=TIMES, such as 2x, 0.5x, +30% or orders=3x, not '\(text)'"
                )
            }
            let change = Question.Change(table: parts.count == 1 ? nil : table, percent: percent)
            try invocation.require(
                !changes.contains(where: { $0.table == change.table }),
                "--\(flag) is given twice for the same tables")
            changes.append(change)
        }
        return changes
    }

    /// Parses a factor as a percentage: `2x` is 200, and `+30%` is 130. Returns nil if invalid.
    private static func share(_ text: Substring) -> UInt64? {
        guard let value = Double(text.dropLast()), value.isFinite else { return nil }
        let isChange = text.hasPrefix("+") || text.hasPrefix("-")
        guard text.hasSuffix("x") || text.hasSuffix("%") && isChange else { return nil }
        let percent = text.hasSuffix("x") ? value * 100 : value + 100
        return (0...100_000).contains(percent) ? UInt64(percent.rounded()) : nil
    }

    // MARK: The cluster

    /// The maximum uncompressed size, in bytes, of the cluster state received from the controller. It is far above any
    /// real size.
    private static let copyBytesMax = 4 << 30

    private static func clusterCopy(
        _ cluster: Cluster
    ) throws(Failure) -> (ClusterCopy, ControllerCensus) {
        let response = try cluster.call(API.CopyCluster())
        guard let packed = Base64.decode(Bytes(response.copy.utf8)),
            (0...copyBytesMax).contains(response.bytes),
            let bytes = Zstd.decompress(packed, byteCount: response.bytes)
        else {
            throw Failure(
                .failure,
                "cannot simulate: the cluster state received from the controller is corrupt")
        }
        let copy = try simulating(ClusterCopy(bytes))
        let quorumGroups = try failing(response.leaderless?.decoded(as: [LeaderlessGroup].self))
        let census = ControllerCensus(
            names: response.controllers, activeController: response.acting, live: response.live,
            needed: response.needed, leaderless: quorumGroups ?? [])
        return (copy, census)
    }

    private static func simulating<Result>(
        _ body: @autoclosure () throws(DatabaseError) -> Result
    ) throws(Failure) -> Result {
        do throws(DatabaseError) {
            return try body()
        } catch {
            throw Failure(ClientError(error))
        }
    }

    // MARK: The plan

    /// Saves the plan of the first recommended action that the cluster does not refuse now.
    private static func writePlan(
        _ file: String, _ advice: [Forecast.Advice], _ cluster: Cluster
    ) throws(Failure) {
        var refusals: [String] = []
        for one in advice {
            do throws(Failure) {
                let plan = try one.plan(on: cluster)
                let text = plan.encoded(pretty: true) + "\n"
                guard (try? Data(text.utf8).write(to: URL(fileURLWithPath: file))) != nil else {
                    throw Failure(.failure, "cannot write \(file)")
                }
                return
            } catch {
                guard error.code == .refused else { throw error }
                refusals.append("\(one.commandLine): \(error.message)")
            }
        }
        throw Failure(
            .refused,
            refusals.isEmpty
                ? "the forecast recommends no action now, so there is no plan"
                : "there is no plan: " + refusals.joined(separator: "; "))
    }

    // MARK: Comparison with the outcome

    private static func compare(
        _ file: String, _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        let name = file == "-" ? "standard input" : file
        let bytes = try Terminal.readText(
            file, bytesMax: Limits.frameBytesMax,
            tooLong: Failure(.usage, "\(name) is too large for a forecast"))
        guard let forecast = try? JSONDecoder().decode(Forecast.self, from: Data(bytes)) else {
            throw Failure(
                .usage,
                "\(name) holds no forecast; create one with: kvctl cluster whatif ... -o json")
        }
        let (copy, _) = try clusterCopy(Cluster(invocation))
        let (course, nodes) = try simulating(
            Forecaster.actualOutage(copy, losing: forecast.question.nodes, since: forecast.madeAt))
        let comparison = ForecastComparison(forecast, course, nodes)
        return invocation.output.print(local: comparison) { $0.lines($1) }
    }
}

extension Forecast.Advice {
    /// Returns the plan of the recommended split, move or drain, from a dry run on the controller.
    fileprivate func plan(on cluster: Cluster) throws(Failure) -> JSONValue {
        switch verb {
        case API.Split.endpoint.verb:
            try cluster.plan(API.Split(table: table ?? "", shard: shard, at: at, to: to)).json
        case API.Move.endpoint.verb: try cluster.plan(API.Move(shard: shard ?? 0, to: to)).json
        default: try cluster.plan(API.Drain(node: node ?? "")).json
        }
    }
}
