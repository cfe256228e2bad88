// `audit`: the audit log of admin requests.

import OperatorClient

extension Command {
    static let auditCommands: [Command] = [
        Command(
            path: ["audit"], summary: "show the audit log of admin requests, newest last",
            flags: [
                .option(
                    "limit", "COUNT", "maximum number of entries; default: 50, or all with --since"),
                sinceFlag,
            ],
            examples: ["audit --dir /tmp/rk", "audit --limit 500 --dir /tmp/rk -o json"],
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
        let arguments = try span(invocation, limitMax: 5_000)
        return try show("audit", .object(arguments), invocation) {
            AuditReport.commands($0["commands"].elements, $1)
        }
    }

    private static func verifyAudit(_ invocation: Invocation) throws(Failure) -> ExitCode {
        var arguments: [String: JSONValue] = [:]
        if let anchor = invocation.string("since") { arguments["value"] = .string(anchor) }
        let result = try Cluster(invocation).call("audit.verify", .object(arguments))
        let isWhole = result["isWhole"].bool == true
        if invocation.wantsJSON {
            Terminal.data(result.encoded(pretty: true))
        } else {
            for line in AuditReport.verdict(result, Palette(invocation)) { Terminal.data(line) }
        }
        return isWhole ? .ok : .unhealthy
    }
}

enum AuditReport {
    static func commands(_ commands: [JSONValue], _ palette: Palette) -> [String] {
        guard !commands.isEmpty else { return ["no audit log entries"] }
        return commands.map { command in
            let outcome = command["outcome"].text
            let text = TextTable.plain(command["text"].text)
            let words = text.isEmpty ? outcome : "\(outcome): \(text)"
            // The authenticated identity, then the name that the tool reported.
            let proven = command["proven"].string.map { "\($0) as " } ?? ""
            return "\(OperationReport.time(command["at"].int))  #\(command["number"].text)  "
                + "\(proven)\(TextTable.plain(command["caller"].text)) (\(command["address"].text))  "
                + "\(command["verb"].text) \(TextTable.plain(command["arguments"].text))  "
                + (outcome == "done" ? palette.good(words) : palette.warning(words))
        }
    }

    static func verdict(_ result: JSONValue, _ palette: Palette) -> [String] {
        if let fault = result["fault"].string {
            return [palette.bad("broken") + ": \(fault)"]
        }
        guard let head = result["head"].string else { return ["intact: the audit log is empty"] }
        return [
            palette.good("intact")
                + ": entries \(result["first"].text) to \(result["last"].text) are unmodified",
            "head \(head)",
        ]
    }
}
