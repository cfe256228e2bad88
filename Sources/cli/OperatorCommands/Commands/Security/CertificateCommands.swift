// `certs` and `join-token`: mTLS certificates, the CA and join tokens.

import AdminAPI
import Checksum
import Cryptography
import KVBase
import OperatorClient
import SecurityCore

/// Manages join tokens, certificates and the CA.
enum CertificateCommands {
    private static let roles = [Identity.Kind.node, .router, .controller].map(\.rawValue)

    static let commands: [Command] = [
        Command(
            path: ["join-token", "create"],
            summary: "create a token that lets one new daemon join the cluster",
            details: """
                Put the token in the file named by join.token, or in the daemon's systemd credentials.
                It is valid for one machine, across restarts. To reuse the name of a node that lost
                its disks, pass --name.
                """,
            flags: [
                .option("role", "ROLE", choices: roles, "the kind of daemon that may join"),
                .option("name", "NAME", "restrict the token to the daemon with this name"),
                .option("ttl", "TIME", "time until the token expires; default: 30m"),
            ],
            examples: [
                "join-token create --role node --dir /tmp/rk",
                "join-token create --role node --name node-3 --ttl 2h --dir /tmp/rk",
            ],
            run: makeToken),
        Command(
            path: ["join-token", "revoke"], summary: "revoke an unused join token",
            details: "kvctl certs list shows the numbers of the tokens.",
            positionals: [Positional(name: "NUMBER")],
            examples: ["join-token revoke 1f0a9c3e5b7d2846 --dir /tmp/rk"],
            run: { (invocation) throws(Failure) in
                try revokeToken(invocation.positionals[0], invocation)
            }),
        Command(
            path: ["certs", "list"],
            summary:
                "list mTLS certificates, join tokens and CA rotation progress",
            examples: ["certs list --dir /tmp/rk", "certs list --dir /tmp/rk -o json"],
            run: Command.showing(API.ListCertificates(), CertificateReport.lines)),
        Command(
            path: ["certs", "ca"],
            summary: "print the CA certificate (PEM) for clients and Prometheus",
            details: "During a CA rotation there are two certificates: clients must trust both.",
            flags: [
                .toggle("next", "include the next CA; distribute it to clients before certs rotate")
            ],
            examples: [
                "certs ca --dir /tmp/rk > rangekeeper.pem",
                "certs ca --next --dir /tmp/rk > rangekeeper.pem",
            ], run: showCAs),
        Command(
            path: ["certs", "revoke"],
            summary: "revoke all certificates of a daemon or user immediately",
            details:
                "To regain access, a daemon needs kvctl join-token create --name; a user logs in again.",
            positionals: [
                Positional(name: "KIND|NAME"), Positional(name: "NAME", isRequired: false),
            ],
            flags: [.yes],
            examples: [
                "certs revoke node node-3 --dir /tmp/rk", "certs revoke anna --yes --dir /tmp/rk",
            ],
            run: revoke),
        Command(
            path: ["certs", "rotate"], summary: "rotate the CA without downtime",
            details: """
                Lists the clients that depend on the current CA; use --dry-run to check them beforehand.
                Daemons first trust both CAs, then renew their certificates; then the old CA is
                removed. kvctl certs list shows which are pending. If a controller or the CA root secret
                was compromised, use --new-root-secret, then --finish once the daemons have renewed.
                """,
            flags: [
                .toggle("new-root-secret", "derive the new CA from a new CA root secret"),
                .toggle(
                    "finish",
                    "stop trusting the old CA now, even if its certificates are in use"),
                .toggle("dry-run", "only list what depends on the current CA"),
                .yes,
            ],
            examples: [
                "certs rotate --dir /tmp/rk", "certs rotate --new-root-secret --dir /tmp/rk",
            ],
            run: rotate),
    ]

    private static func revokeToken(
        _ text: String, _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        guard let number = UInt64(hex: text) else {
            throw invocation.usage(
                "the number of a token has 16 hexadecimal digits, not '\(text)'")
        }
        try Cluster(invocation).call(API.RevokeJoinToken(number: number))
        return invocation.output.print(
            ["number": .string(text), "ended": true], line: "join token \(text) is revoked")
    }

    private static func makeToken(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let role = invocation.string("role") else {
            throw invocation.usage("--role is missing: one of \(roles.joined(separator: ", "))")
        }
        let seconds = try invocation.seconds("ttl") ?? 1_800
        let cluster = try Cluster(invocation)
        let authorities = try cluster.call(API.SecurityStatus()).authorities
        guard let signing = authorities.first(where: { $0.phase == "signing" }),
            let fingerprint = try? HexText.decode(signing.fingerprint),
            fingerprint.count == JoinToken.fingerprintByteCount
        else {
            throw Failure(
                .refused, "certificates are not enabled; run kvctl security accept")
        }
        // The controller receives only the hash of the secret.
        let token = JoinToken(
            fingerprint: fingerprint, number: SecureRandom.number(),
            secret: SecureRandom.bytes(JoinToken.secretByteCount))
        let name = invocation.string("name")
        try cluster.call(
            API.CreateJoinToken(
                seconds: seconds, kind: role, name: name,
                secret: HexText.encode(SHA256.digest(token.secret)), number: token.number))
        let text = token.text { crc32c($0) }
        let document: JSONValue = [
            "token": .string(text), "number": .string(hex(token.number)), "role": .string(role),
            "name": .text(name), "seconds": .number(seconds),
        ]
        return invocation.output.print(document, line: text)
    }

    private static func showCAs(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let status = try Cluster(invocation).call(API.SecurityStatus())
        var authorities = status.authorities
        guard !authorities.isEmpty else {
            throw Failure(.refused, "certificates are not enabled; run kvctl security accept")
        }
        // During a rotation the next CA is already listed.
        if invocation.has("next"), authorities.count == 1 {
            guard let next = status.nextAuthority else {
                throw Failure(
                    .refused,
                    "the next CA is unknown: the active controller lacks the CA root secret, or the cluster uses an external CA"
                )
            }
            authorities.append(next)
        }
        return invocation.output.print(["authorities": JSONValue(encoding: authorities)]) { _ in
            // Each certificate already ends with a line break.
            authorities.map { String($0.certificate.dropLast()) }
        }
    }

    private static func revoke(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let words = invocation.positionals
        let (kind, name) = (words.count > 1 ? words[0] : nil, words[words.count - 1])
        let known = try cluster.call(API.ListCertificates()).certificates.filter {
            $0.name == name && (kind == nil || $0.kind == kind)
        }
        guard let found = kind ?? known.first?.kind, known.count <= 1 else {
            let kinds = known.map(\.kind)
            throw Failure(
                .refused,
                known.isEmpty
                    ? "no daemon or user named \(name) has a certificate; see: kvctl certs list"
                    : "\(name) is both a \(kinds.joined(separator: " and a ")); specify which: "
                        + Shell.kvctl("certs revoke", kinds[0], name))
        }
        // Not an error: an external CA may have issued a certificate that the cluster has never seen.
        if known.isEmpty, try !memberNames(ofKind: found, cluster).contains(name) {
            Terminal.say("warning: the cluster has no \(found) named \(name); check the spelling")
        }
        try invocation.confirmation.require(
            "\(found) \(name) will be cut off immediately", word: name)
        try cluster.call(API.RevokeCertificates(name: name, kind: found))
        return invocation.output.print(
            ["kind": .string(found), "name": .string(name), "revoked": true],
            line: "the certificates of \(found) \(name) are revoked")
    }

    private static func memberNames(ofKind kind: String, _ cluster: Cluster) throws(Failure)
        -> [String]
    {
        switch Identity.Kind(rawValue: kind) {
        case .user: try cluster.call(API.ListUsers()).users.map(\.name)
        case .node: try cluster.call(API.Status()).nodes.map(\.name)
        case .router: try cluster.call(API.Status()).routers.map(\.name)
        case .controller: try cluster.call(API.Status()).controllers.map(\.name)
        case nil: []
        }
    }

    private static func rotate(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        if invocation.has("finish") {
            try invocation.require(
                !invocation.has("new-root-secret"),
                "--finish and --new-root-secret cannot be used together")
            try invocation.reject(["dry-run"], "and --finish cannot be used together")
            let missing = try cluster.call(API.ListCertificates()).missing
            if !missing.isEmpty {
                let names = missing.map { "\($0.kind) \($0.name)" }
                try invocation.confirmation.require(
                    "these will be cut off: \(names.joined(separator: ", "))", word: "finish")
            }
            try cluster.call(API.FinishCARotation())
        } else if invocation.has("dry-run") {
            guard let impact = try RotationImpact.survey(cluster) else {
                throw Failure(
                    .refused,
                    "the cluster has no CA of its own, or a rotation is in progress; see: kvctl certs list"
                )
            }
            return invocation.output.print(local: impact) {
                $0.lines($1, hasNewSecret: invocation.has("new-root-secret"))
            }
        } else {
            try reportImpact(invocation, cluster)
            try cluster.call(
                API.RotateCA(to: invocation.has("new-root-secret") ? "new-seal" : nil))
        }
        return invocation.output.print(
            try cluster.call(API.ListCertificates()), CertificateReport.lines)
    }

    /// Prints the clients and daemons that depend on the current CA. It does not ask for confirmation, because existing
    /// scripts pass no `--yes`, and inherit the terminal of whoever runs them.
    private static func reportImpact(_ invocation: Invocation, _ cluster: Cluster) throws(Failure) {
        do throws(Failure) {
            // Without a CA to rotate, the controller explains its refusal.
            guard let impact = try RotationImpact.survey(cluster) else { return }
            let hasNewSecret = invocation.has("new-root-secret")
            for line in impact.lines(Palette(invocation), hasNewSecret: hasNewSecret) {
                Terminal.say(line)
            }
        } catch {
            if [.unreachable, .unauthenticated].contains(error.code) { throw error }
            Terminal.say("warning: cannot list the clients: \(error.message)")
        }
    }
}

enum CertificateReport {
    static func lines(_ response: CertificatesView, _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = ["KIND", "NAME", "STATE", "EXPIRES", "CA"]
        let table = palette.table(response.certificates, columns) { holder in
            let state = holder.state
            return [
                holder.kind, holder.name,
                ["good", "own"].contains(state) ? palette.good(state) : palette.warning(state),
                holder.until.value.map { OperationReport.time($0) } ?? "-",
                holder.authority.value.map { "\($0)" } ?? "-",
            ]
        }
        var lines = table
        for token in response.tokens {
            let name = token.name.value.map { " \($0)" } ?? ""
            lines.append(
                "join token \(token.number) for a \(token.kind)\(name): "
                    + (token.usedBy.value.map { "used by \($0)" }
                        ?? "until \(OperationReport.time(token.until))"))
        }
        if response.authorities.count > 1 {
            let phases = response.authorities.map { "\($0.number) \($0.phase)" }
            lines.append("CAs: \(phases.joined(separator: ", "))")
        }
        return lines
            + response.missing.map { "  \($0.kind) \($0.name) " + palette.warning($0.reason) }
    }
}
