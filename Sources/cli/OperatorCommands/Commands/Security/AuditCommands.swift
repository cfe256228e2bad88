// `audit`: the audit log of admin requests.

import AdminAPI
import OperatorClient

/// Lists and verifies the audit log.
enum AuditCommands {
    static let commands: [Command] = [
        Command(
            path: ["audit", "list"], summary: "show the audit log of admin requests, newest last",
            flags: [
                .option(
                    "limit", "COUNT", "maximum number of entries; default: 50, or all with --since"),
                QueryWindow.sinceFlag,
            ],
            examples: ["audit list --dir /tmp/rk", "audit list --limit 500 --dir /tmp/rk -o json"],
            run: audit),
        Command(
            path: ["audit", "verify"],
            summary: "check that no audit log entry was changed or removed",
            details: """
                Entries form a hash chain. Store the printed head outside the cluster and pass it
                to a later check with --since: that also detects replacement of the entire log.
                """,
            flags: [
                .option(
                    "since", "NUMBER:SEAL", "the head (entry number and hash) from an earlier check"
                )
            ],
            examples: ["audit verify --dir /tmp/rk"], run: verifyAudit),
    ]

    private static func audit(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let span = try QueryWindow(invocation, limitMax: 5_000)
        let request = API.ListAudit(since: span.since, until: span.until, limit: span.limit)
        return try invocation.output.show(request, from: Cluster(invocation)) {
            AuditReport.commands($0.commands, $1)
        }
    }

    private static func verifyAudit(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let result = try Cluster(invocation).call(
            API.VerifyAudit(value: invocation.string("since")))
        invocation.output.print(result, AuditReport.verdict)
        return result.isWhole ? .ok : .unhealthy
    }
}

enum AuditReport {
    static func commands(_ commands: [AuditedCommandView], _ palette: Palette) -> [String] {
        guard !commands.isEmpty else { return ["no audit log entries"] }
        return commands.map { command in
            let text = TextTable.plain(command.text)
            let words = text.isEmpty ? command.outcome : "\(command.outcome): \(text)"
            // The authenticated identity, then the name that the tool reported.
            let proven = command.proven.value.map { "\($0) as " } ?? ""
            return "\(OperationReport.time(command.at))  #\(command.number)  "
                + "\(proven)\(TextTable.plain(command.caller)) (\(command.address))  "
                + "\(command.verb) \(TextTable.plain(command.arguments))  "
                + (command.knownOutcome == .done ? palette.good(words) : palette.warning(words))
        }
    }

    static func verdict(_ result: AuditVerdictView, _ palette: Palette) -> [String] {
        if let fault = result.fault.value {
            return [palette.bad("broken") + ": \(fault)"]
        }
        guard let head = result.head.value else { return ["intact: the audit log is empty"] }
        return [
            palette.good("intact")
                + ": entries \(result.first) to \(result.last) are unmodified",
            "head \(head)",
        ]
    }
}
