// `user login` and `context`: saved clusters and the credentials for them.

import AdminAPI
import Cryptography
import FoundationEssentials
import Glibc
import KVBase
import OperatorClient
import SecurityCore
import SecurityFiles
import SettingsCore

/// Logs in, and switches between saved clusters.
enum LoginCommands {
    static let commands: [Command] = [
        Command(
            path: ["user", "login"],
            summary: "log in with a password and get a 12-hour mTLS certificate",
            details: """
                Saves the cluster and the certificate as the default context. The first login needs
                the fingerprint of the cluster's CA, as shown by kvctl security status: pass
                --fingerprint, or confirm it at the prompt.
                """,
            positionals: [Positional(name: "USER")],
            flags: [
                PasswordInput.flag,
                .option("fingerprint", "HEX", "SHA-256 fingerprint of the cluster's CA"),
            ],
            examples: [
                "user login anna --controllers 10.0.0.1:7300,10.0.0.2:7300",
                "user login anna --context prod --password-file ~/.prod-password",
            ],
            run: login),
        Command(
            path: ["context", "list"],
            summary: "list clusters saved by kvctl user login; * marks the current one",
            examples: ["context list", "context list -o json"], run: listContexts),
        Command(
            path: ["context", "use"], summary: "set the default cluster",
            positionals: [Positional(name: "NAME", kind: .context)],
            examples: ["context use prod"], run: useContext),
    ]

    private static func login(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        try invocation.require(Identity.isValidName(name), "'\(name)' is not a valid user name")
        let contexts = try Contexts.read()
        let addresses = try ClusterAddress.controllers(invocation, contexts)
        // If `--context` names no existing context, the login creates it.
        let label = invocation.string("context") ?? contexts.name(of: addresses) ?? addresses[0]
        let (directory, until) = try Login.run(name, at: addresses, context: label, invocation) {
            (directory) throws(Failure) in
            (
                try trust(invocation, directory, addresses),
                try PasswordInput.read(invocation, of: name, isNew: false)
            )
        }
        let document: JSONValue = [
            "user": .string(name), "context": .string(label), "identity": .string(directory),
            "until": .count(until),
        ]
        return invocation.output.print(
            document,
            line: "logged in as \(name) until \(OperationReport.time(until)), context \(label)")
    }

    /// Determines how to authenticate the controller before the password is sent to it.
    private static func trust(
        _ invocation: Invocation, _ directory: String, _ addresses: [String]
    ) throws(Failure) -> ControllerTrust {
        if let text = invocation.string("fingerprint") {
            let digits = text.lowercased().filter { $0 != ":" }
            guard let fingerprint = try? HexText.decode(digits),
                fingerprint.count == SHA256.byteCount
            else {
                throw invocation.usage("--fingerprint takes 64 hexadecimal digits")
            }
            return .fingerprint(fingerprint)
        }
        let identityDirectory = ClusterAddress.identity(invocation) ?? directory
        let known = try? SecurityDirectory([identityDirectory]).read().content.state
        let authorities = (known?.authorities ?? []).compactMap { Certificate(der: $0.certificate) }
        guard authorities.isEmpty else { return .authorities(authorities) }
        let deadline = Deadline(seconds: try invocation.requestTimeout())
        let shown = try failing(
            ControllerConnection.chain(shownBy: addresses[0], deadline: deadline))
        guard let authority = shown.last, shown.count > 1 else {
            throw Failure(.refused, "\(addresses[0]) presented no CA certificate")
        }
        let fingerprint = SHA256.digest(authority.publicKey)
        let text = HexText.encode(fingerprint)
        guard Terminal.inputIsTTY else {
            throw Failure(
                .refused,
                "the cluster's CA is not trusted yet. \(addresses[0]) presents the fingerprint \(text): compare it with "
                    + "kvctl security status on a trusted machine, then pass --fingerprint")
        }
        guard
            Terminal.confirms(
                "\(addresses[0]) presents a CA with the fingerprint\n  \(text)\n"
                    + "Does it match kvctl security status on a trusted machine?",
                word: "yes")
        else { throw Failure(.refused, "not confirmed: no credentials were sent") }
        return .fingerprint(fingerprint)
    }

    private static func listContexts(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let contexts = try Contexts.read()
        let sorted = contexts.contexts.sorted { $0.key < $1.key }
        let list: [JSONValue] = sorted.map { name, context in
            [
                "name": .string(name), "current": .bool(name == contexts.current),
                "controllers": .texts(context.controllers),
                "identity": .text(context.identity),
            ]
        }
        return invocation.output.print(["contexts": .array(list)]) { palette in
            guard !list.isEmpty else { return ["no contexts; kvctl user login creates one"] }
            let columns: [TextTable.Column] = ["CONTEXT", "CONTROLLERS", "IDENTITY"]
            return palette.table(sorted, columns) { name, context in
                [
                    name + (name == contexts.current ? " *" : ""),
                    context.controllers.joined(separator: ","), context.identity ?? "-",
                ]
            }
        }
    }

    private static func useContext(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        var contexts = try Contexts.read()
        guard contexts.contexts[name] != nil else {
            throw Failure(
                .refused,
                "there is no context \(name)"
                    + Suggestion.text(for: name, in: contexts.contexts.keys.sorted())
                    + "\nsee: kvctl context list")
        }
        contexts.current = name
        try contexts.write()
        return try listContexts(invocation)
    }
}
