// `certs` and `join-token`: mTLS certificates, the CA and join tokens.

import Checksum
import Cryptography
import KVBase
import OperatorClient
import SecurityCore

extension Command {
    private static let roles = [Identity.Kind.node, .router, .controller].map(\.rawValue)

    static let certificateCommands: [Command] = [
        Command(
            path: ["join-token"],
            summary: "create a token that lets one new daemon join the cluster",
            details: """
                Put the token in the file named by join.token, or in the daemon's systemd credentials.
                It is valid for one machine, across restarts. To reuse the name of a node that lost
                its disks, pass --name.
                """,
            flags: [
                .option("role", "ROLE", choices: roles, "the kind of daemon that may join"),
                .option("name", "NAME", "the only name that may join with it"),
                .option("for", "TIME", "time until the token expires; default: 30m"),
                .option(
                    "end", "NUMBER", "revoke an unused token; kvctl certs lists the numbers"
                ),
            ],
            examples: [
                "join-token --role node --dir /tmp/rk",
                "join-token --role node --name node-3 --for 2h --dir /tmp/rk",
                "join-token --end 1f0a9c3e5b7d2846 --dir /tmp/rk",
            ],
            run: makeToken),
        Command(
            path: ["certs"],
            summary:
                "list mTLS certificates, join tokens and CA rotation progress",
            examples: ["certs --dir /tmp/rk", "certs --dir /tmp/rk -o json"],
            run: { (invocation) throws(Failure) in
                try show("certs.list", [:], invocation, CertificateReport.lines)
            }),
        Command(
            path: ["certs", "authority"],
            summary: "print the CA certificate (PEM) for clients and Prometheus",
            details: "During a CA rotation there are two certificates: clients must trust both.",
            flags: [
                .toggle("next", "include the next CA; distribute it to clients before certs rotate")
            ],
            examples: [
                "certs authority --dir /tmp/rk > rangekeeper.pem",
                "certs authority --next --dir /tmp/rk > rangekeeper.pem",
            ], run: showAuthorities),
        Command(
            path: ["certs", "revoke"],
            summary: "revoke all certificates of a daemon or user immediately",
            details:
                "To regain access, a daemon needs kvctl join-token --name; a user logs in again.",
            positionals: [
                Positional(name: "KIND|NAME"), Positional(name: "NAME", isRequired: false),
            ],
            flags: [.toggle("yes", "do not ask for confirmation")],
            examples: [
                "certs revoke node node-3 --dir /tmp/rk", "certs revoke anna --yes --dir /tmp/rk",
            ],
            run: revoke),
        Command(
            path: ["certs", "rotate"], summary: "rotate the CA without downtime",
            details: """
                Daemons first trust both CAs, then renew their certificates; then the old CA is
                removed. kvctl certs shows which are pending. If a controller or the CA root secret
                was compromised, use --new-seal, then --finish once the daemons have renewed.
                """,
            flags: [
                .toggle("new-seal", "derive the new CA from a new CA root secret"),
                .toggle(
                    "finish",
                    "stop trusting the old CA now, even if its certificates are in use"),
                .toggle("yes", "do not ask for confirmation"),
            ],
            examples: ["certs rotate --dir /tmp/rk", "certs rotate --new-seal --dir /tmp/rk"],
            run: rotate),
    ]

    private static func endToken(
        _ text: String, _ invocation: Invocation
    ) throws(Failure) -> ExitCode {
        guard let number = UInt64(hex: text) else {
            throw invocation.usage("--end takes 16 hexadecimal digits, not '\(text)'")
        }
        _ = try Cluster(invocation).call("token.end", ["number": .unsigned(number)])
        print(["number": .string(text), "ended": true], invocation) { _, _ in
            ["join token \(text) is revoked"]
        }
        return .ok
    }

    private static func makeToken(_ invocation: Invocation) throws(Failure) -> ExitCode {
        if let number = invocation.string("end") { return try endToken(number, invocation) }
        guard let role = invocation.string("role") else {
            throw invocation.usage("--role is missing: one of \(roles.joined(separator: ", "))")
        }
        let seconds = try invocation.seconds("for") ?? 1_800
        let cluster = try Cluster(invocation)
        let authorities = try cluster.call("security.status")["authorities"].elements
        guard let signing = authorities.first(where: { $0["phase"].string == "signing" }),
            let fingerprint = try? HexText.decode(signing["fingerprint"].text),
            fingerprint.count == JoinToken.fingerprintByteCount
        else {
            throw Failure(
                .refused, "certificates are not enabled; run kvctl security accept")
        }
        // The controller receives only the hash of the secret.
        let token = JoinToken(
            fingerprint: fingerprint, number: SecureRandom.number(),
            secret: SecureRandom.bytes(JoinToken.secretByteCount))
        var arguments: [String: JSONValue] = [
            "number": .unsigned(token.number), "kind": .string(role), "seconds": .number(seconds),
            "secret": .string(HexText.encode(SHA256.digest(token.secret))),
        ]
        if let name = invocation.string("name") { arguments["name"] = .string(name) }
        _ = try cluster.call("token.create", .object(arguments))
        let text = token.text { crc32c($0) }
        let document: JSONValue = [
            "token": .string(text), "number": .string(hex(token.number)), "role": .string(role),
            "name": arguments["name"] ?? .null, "seconds": .number(seconds),
        ]
        print(document, invocation) { _, _ in [text] }
        return .ok
    }

    private static func showAuthorities(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let status = try Cluster(invocation).call("security.status")
        var authorities = status["authorities"].elements
        guard !authorities.isEmpty else {
            throw Failure(.refused, "certificates are not enabled; run kvctl security accept")
        }
        // During a rotation the next CA is already listed.
        if invocation.has("next"), authorities.count == 1 {
            guard status["nextAuthority"]["certificate"].string != nil else {
                throw Failure(
                    .refused,
                    "the next CA is unknown: the active controller lacks the CA root secret, or the cluster uses an external CA"
                )
            }
            authorities.append(status["nextAuthority"])
        }
        print(["authorities": .array(authorities)], invocation) { _, _ in
            // Each ends its own last line.
            authorities.map { String($0["certificate"].text.dropLast()) }
        }
        return .ok
    }

    private static func revoke(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let words = invocation.positionals
        let (kind, name) = (words.count > 1 ? words[0] : nil, words[words.count - 1])
        let known = try cluster.call("certs.list")["certificates"].elements.filter {
            $0["name"].string == name && (kind == nil || $0["kind"].string == kind)
        }
        guard let found = kind ?? known.first?["kind"].string, known.count <= 1 else {
            let kinds = known.map(\.["kind"].text)
            throw Failure(
                .refused,
                known.isEmpty
                    ? "no daemon or user named \(name) has a certificate; see: kvctl certs"
                    : "\(name) is both a \(kinds.joined(separator: " and a ")); specify which: "
                        + Shell.kvctl("certs revoke", kinds[0], name))
        }
        // Not an error: an external CA may have issued a certificate that the cluster has never seen.
        if known.isEmpty {
            let members = try cluster.call(found == "user" ? "user.list" : "status")["\(found)s"]
            if !members.elements.contains(where: { $0["name"].string == name }) {
                Terminal.say(
                    "warning: the cluster has no \(found) named \(name); check the spelling")
            }
        }
        if !invocation.has("yes") {
            try confirm("\(found) \(name) will be cut off immediately", word: name)
        }
        _ = try cluster.call("certs.revoke", ["kind": .string(found), "name": .string(name)])
        print(["kind": .string(found), "name": .string(name), "revoked": true], invocation) {
            _, _ in
            ["the certificates of \(found) \(name) are revoked"]
        }
        return .ok
    }

    private static func rotate(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        if invocation.has("finish") {
            guard !invocation.has("new-seal") else {
                throw invocation.usage("--finish and --new-seal cannot be used together")
            }
            let missing = try cluster.call("certs.list")["missing"].elements
            if !missing.isEmpty, !invocation.has("yes") {
                let names = missing.map { "\($0["kind"].text) \($0["name"].text)" }
                try confirm(
                    "these will be cut off: \(names.joined(separator: ", "))", word: "finish")
            }
            _ = try cluster.call("certs.rotate.end")
        } else {
            _ = try cluster.call(
                "certs.rotate", invocation.has("new-seal") ? ["to": "new-seal"] : [:])
        }
        print(try cluster.call("certs.list"), invocation, CertificateReport.lines)
        return .ok
    }
}

enum CertificateReport {
    static func lines(_ answer: JSONValue, _ palette: Palette) -> [String] {
        var table = TextTable([
            .text("KIND"), .text("NAME"), .text("STATE"), .text("EXPIRES"), .text("CA"),
        ])
        for holder in answer["certificates"].elements {
            let state = holder["state"].text
            table.add([
                holder["kind"].text, holder["name"].text,
                ["good", "own"].contains(state) ? palette.good(state) : palette.warning(state),
                holder["until"].int.map { OperationReport.time($0) } ?? "-",
                holder["authority"].text,
            ])
        }
        var lines = table.lines(palette)
        for token in answer["tokens"].elements {
            let name = token["name"].string.map { " \($0)" } ?? ""
            lines.append(
                "join token \(token["number"].text) for a \(token["kind"].text)\(name): "
                    + (token["usedBy"].string.map { "used by \($0)" }
                        ?? "until \(OperationReport.time(token["until"].int))"))
        }
        let authorities = answer["authorities"].elements
        if authorities.count > 1 {
            let phases = authorities.map { "\($0["number"].text) \($0["phase"].text)" }
            lines.append("CAs: \(phases.joined(separator: ", "))")
        }
        for one in answer["missing"].elements {
            lines.append(
                "  \(one["kind"].text) \(one["name"].text) " + palette.warning(one["reason"].text))
        }
        return lines
    }
}
