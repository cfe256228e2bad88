// `cluster wait`: lets scripts wait until the cluster is healthy or idle.

import Glibc
import OperatorClient
import Quantities

/// Polls the cluster until a condition holds.
enum WaitCommand {
    static let command = Command(
        path: ["cluster", "wait"], summary: "wait until the cluster is healthy or idle",
        details: """
            healthy: kvctl status reports healthy, with full redundancy.
            idle: no operation is running; proposals do not count.
            Keeps waiting while the cluster is unreachable. Exits 6 on timeout.
            """,
        flags: [
            .option(
                "for", "CONDITION", choices: WaitCondition.allCases.map(\.rawValue),
                "healthy (default) or idle"),
            .option("timeout", "TIME", "maximum time to wait; default: 5m"),
        ],
        examples: [
            "cluster wait --dir /tmp/rk", "cluster wait --for idle --timeout 1h --dir /tmp/rk",
        ],
        run: wait)

    private static let intervalMilliseconds = 500

    private static func wait(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let condition = invocation.string("for").flatMap(WaitCondition.init) ?? .healthy
        let limit = try invocation.seconds("timeout") ?? 300
        let deadline = Deadline(seconds: limit)
        let signals = SignalWatch()
        defer { ProgressLine.clear() }
        while let obstacle = try obstacle(to: condition, cluster) {
            ProgressLine.show("waiting: \(obstacle)")
            guard !deadline.hasPassed else {
                throw Failure(
                    .timeout, "not \(condition.rawValue) after \(Int(limit)) s: \(obstacle)")
            }
            try signals.check(after: intervalMilliseconds, "stopped waiting: \(obstacle)")
        }
        return invocation.output.print(
            JSONValue.object([condition.rawValue: true]), line: condition.rawValue)
    }

    /// Why the condition is not met; nil if it is. Throws only errors that waiting cannot resolve.
    private static func obstacle(
        to condition: WaitCondition, _ cluster: Cluster
    ) throws(Failure) -> String? {
        do throws(Failure) {
            switch condition {
            case .healthy:
                let status = try cluster.call(API.Status()).body
                let report = StatusReport(status)
                guard status.knownVerdict == .healthy else { return report.facts }
                return status.isWhole != false
                    ? nil : status.notices.joined(separator: "; ")
            case .idle:
                let open = try cluster.call(API.ListOperations()).operations.filter {
                    !$0.finished && $0.knownStep != .proposed && $0.origin != "verify.period"
                }
                return open.isEmpty
                    ? nil : Quantity.of(open.count, "operation") + " under way"
            }
        } catch {
            guard error.isTransient else { throw error }
            return error.message
        }
    }
}

private enum WaitCondition: String, CaseIterable {
    case healthy, idle
}
