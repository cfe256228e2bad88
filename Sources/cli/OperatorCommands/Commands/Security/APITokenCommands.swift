import AdminAPI
import Cryptography
import KVBase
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
            examples: ["api-token list --dir /tmp/rk"],
            run: Command.showing(API.ListAPITokens(), lines)),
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
        return invocation.output.print(result, line: token)
    }

    private static func lines(_ list: APITokensView, _ palette: Palette) -> [String] {
        guard !list.tokens.isEmpty else { return ["no API tokens"] }
        return palette.table(list.tokens, ["NAME", "ROLE", "CREATED", "EXPIRES"]) { token in
            let expiry = token.expiresAt.value.map { Clock.text($0) } ?? "never"
            return [
                token.name, token.role, Clock.text(token.createdAt),
                token.expired ? "\(expiry) (expired)" : expiry,
            ]
        }
    }

    private static func revokeAPIToken(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try Cluster(invocation).call(API.RevokeAPIToken(name: name))
        let result: JSONValue = ["name": .string(name), "revoked": true]
        return invocation.output.print(result, line: "revoked API token \(name)")
    }
}
