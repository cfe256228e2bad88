// `quota`: limits on the requests and bytes per second of a user or a table.

import AdminAPI
import OperatorClient
import Quantities
import SettingsCore

/// Lists, sets and removes quotas.
enum QuotaCommands {
    static let commands: [Command] = [
        Command(
            path: ["quota", "list"], summary: "list quotas with their usage and rejected requests",
            examples: ["quota list --dir /tmp/rk"],
            run: Command.showing(API.ListQuotas()) { QuotaReport.lines($0.quotas, $1) }),
        Command(
            path: ["quota", "set"],
            summary: "limit the requests or bytes per second of a user or table",
            details:
                "Limits apply across all routers. Commands above them get TRYAGAIN and have no effect. "
                + "A long command or script counts as one request per millisecond of CPU time. "
                + "A limit that you omit keeps its value.",
            flags: subjectFlags + [
                .option("requests", "N", "keys read or written per second, or none"),
                .option(
                    "bytes", "SIZE", "bytes read or written per second, such as 10MiB, or none"),
            ],
            examples: [
                "quota set --user shop --requests 5000 --dir /tmp/rk",
                "quota set --table events --bytes 10MiB --dir /tmp/rk",
            ], run: setQuota),
        Command(
            path: ["quota", "remove"], summary: "remove the limits of a user or table",
            flags: subjectFlags, examples: ["quota remove --user shop --dir /tmp/rk"],
            run: removeQuota),
    ]

    private static let subjectFlags: [Flag] = [
        .option("user", "NAME", "user name; 'default' covers clients that do not log in"),
        .option("table", "NAME", "table name; _keys covers Redis strings and small hashes"),
    ]

    private static func quotaSubject(_ invocation: Invocation) throws(Failure) -> (
        kind: String, name: String
    ) {
        let named = ["user", "table"].flatMap { kind in
            invocation.strings(kind).map { (kind, $0) }
        }
        try invocation.require(named.count == 1, "give exactly one --user or --table")
        return named[0]
    }

    private static func setQuota(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let (kind, name) = try quotaSubject(invocation)
        try invocation.require(
            invocation.has("requests") || invocation.has("bytes"),
            "give --requests, --bytes or both")
        let bytes = invocation.string("bytes").map(SizeText.withoutPerSecond)
        if let warning = bytes.flatMap(SizeText.warning) { invocation.warn("--bytes \(warning)") }
        let cluster = try Cluster(invocation)
        try cluster.call(
            API.SetQuota(
                kind: kind, name: name, requests: invocation.string("requests"),
                bytes: bytes))
        let quota = try cluster.call(API.ListQuotas()).elements(\.quotas, "quotas").first {
            $0.kind == kind && $0.name == name
        }
        guard let quota else {
            throw Failure(.refused, "the quota was set, but another command has removed it")
        }
        return invocation.output.print(quota) { QuotaReport.lines([$0], $1) }
    }

    private static func removeQuota(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let (kind, name) = try quotaSubject(invocation)
        try Cluster(invocation).call(API.RemoveQuota(kind: kind, name: name))
        let result: JSONValue = [
            "kind": .string(kind), "name": .string(name), "removed": .bool(true),
        ]
        return invocation.output.print(result, line: "removed the quota of \(kind) \(name)")
    }
}

private enum QuotaReport {
    static func lines(_ quotas: [QuotaView], _ palette: Palette) -> [String] {
        guard !quotas.isEmpty else { return ["no quotas"] }
        let columns: [TextTable.Column] = [
            "KIND", "NAME", .number("REQUESTS/S"), .number("LIMIT"), .number("BYTES/S"),
            .number("LIMIT"), .number("REFUSED/S"),
        ]
        let table = palette.table(quotas, columns) { quota in
            [
                quota.kind, quota.name,
                Quantity.grouped(quota.requests),
                quota.requestsLimit.value.map(Quantity.grouped) ?? "none",
                Quantity.bytes(quota.bytes),
                quota.bytesLimit.value.map { Quantity.bytes($0) } ?? "none",
                Quantity.grouped(quota.refused),
            ]
        }
        return table
            + quotas.filter { !$0.exists }.map {
                palette.warning(
                    "there is no \($0.kind) \($0.name): "
                        + "its quota applies once it is created")
            }
    }
}
