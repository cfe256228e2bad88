// `api-token`: bearer tokens for the HTTP API.

import AdminAPI
import Cryptography
import KVBase
import OperatorClient
import SecurityCore

/// Creates, lists and revokes the bearer tokens of the HTTP API.
enum APITokenCommands {
    static let commands: [Command] = [
        Command(
            path: ["api-token", "create"], summary: "create a bearer token for the HTTP API",
            details: "The token is printed once. The cluster stores only its hash.",
            positionals: [Positional(name: "NAME")],
            flags: [
                .option("role", "ROLE", "viewer, operator or admin"),
                .option("ttl", "TIME", "time until it expires, such as 90d (default: never)"),
            ],
            examples: ["api-token create deploy --role operator --ttl 90d --dir /tmp/rk"],
            run: createAPIToken),
        Command(
            path: ["api-token", "list"], summary: "list API tokens with their role and expiry time",
            examples: ["api-token list --dir /tmp/rk"], run: listAPITokens),
        Command(
            path: ["api-token", "revoke"], summary: "revoke an API token immediately",
            positionals: [Positional(name: "NAME")],
            examples: ["api-token revoke deploy --dir /tmp/rk"],
            run: revokeAPIToken),
    ]

    private static func createAPIToken(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let role = invocation.string("role"), OperatorRole(named: role) != nil else {
            throw invocation.usage("--role must be viewer, operator or admin")
        }
        let (name, seconds) = (invocation.positionals[0], try invocation.seconds("ttl"))
        // The prefix lets secret scanners recognize a leaked token.
        let token = "rkapi_" + HexText.encode(SecureRandom.bytes(32))
        try Cluster(invocation).call(
            API.CreateAPIToken(
                name: name, role: role, secret: HexText.encode(SHA256.digest(Bytes(token.utf8))),
                seconds: seconds))
        let result: JSONValue = [
            "name": .string(name), "role": .string(role), "token": .string(token),
        ]
        invocation.output.print(result, line: token)
        return .ok
    }

    private static func listAPITokens(_ invocation: Invocation) throws(Failure) -> ExitCode {
        try invocation.output.show(API.ListAPITokens(), from: Cluster(invocation)) {
            list, palette in
            guard !list.tokens.isEmpty else { return ["no API tokens"] }
            var table = TextTable([
                .text("NAME"), .text("ROLE"), .text("CREATED"), .text("EXPIRES"),
            ])
            for token in list.tokens {
                let expiry = token.expiresAt.value.map { Clock.text(Int(clamping: $0)) } ?? "never"
                table.add([
                    token.name, token.role, Clock.text(Int(clamping: token.createdAt)),
                    token.expired ? "\(expiry) (expired)" : expiry,
                ])
            }
            return table.lines(palette)
        }
    }

    private static func revokeAPIToken(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try Cluster(invocation).call(API.RevokeAPIToken(name: name))
        let result: JSONValue = ["name": .string(name), "revoked": true]
        invocation.output.print(result, line: "revoked API token \(name)")
        return .ok
    }
}
