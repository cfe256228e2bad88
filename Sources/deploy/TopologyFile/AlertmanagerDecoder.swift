// Reads the `alertmanager` section of a topology file.
import DeployCore
import KVBase
import SettingsCore

struct AlertmanagerDecoder {
    private typealias Alertmanager = Topology.Alertmanager

    let reader: FieldReader
    /// Decodes a field that says where a secret is: `{file: PATH}` or `{env: VARIABLE}`. Returns nil if the field is
    /// absent or invalid.
    let secret: (Field?) -> Topology.SecretSource?

    private static let channels = ["webhook", "email", "slack", "pagerduty"]
    private static let recipientsMax = 50

    /// Decodes the `alertmanager` section, or returns nil if it is absent or lacks a valid host or receiver.
    /// Alertmanager runs on `defaultHost` unless the section names one of `hosts`.
    func alertmanager(_ field: Field?, hosts: [String], defaultHost: String?)
        -> Topology.Alertmanager?
    {
        let fields = reader.fields(
            field, required: ["receiver"], optional: ["host", "port", "warnings", "heartbeat"])
        let host =
            fields["host"] == nil
            ? defaultHost : reader.reference(fields["host"], to: "host", among: hosts)
        let port = reader.port(fields["port"]) ?? Alertmanager.defaultPort
        let (receiver, warnings) = (channels(fields["receiver"]), channels(fields["warnings"]))
        let heartbeat = webhook(fields["heartbeat"])
        guard let host, let receiver else { return nil }
        var alertmanager = Alertmanager(host: host, port: port, receiver: receiver)
        (alertmanager.warnings, alertmanager.heartbeat) = (warnings, heartbeat)
        return alertmanager
    }

    private func channels(_ field: Field?) -> [Alertmanager.Channel]? {
        guard let field else { return nil }
        let earlierProblems = reader.problems.count
        let fields = reader.fields(field, optional: Self.channels)
        if fields.isEmpty, reader.problems.count == earlierProblems {
            reader.report(
                .missing, field, "name one or more of \(Self.channels.joined(separator: ", "))")
        }
        let channels: [Alertmanager.Channel?] = [
            webhook(fields["webhook"]).map { .webhook($0) },
            email(fields["email"]).map { .email($0) },
            secret(fields["slack"]).map { .slack($0) },
            secret(fields["pagerduty"]).map { .pagerDuty($0) },
        ]
        return channels.compactMap(\.self)
    }

    private func webhook(_ field: Field?) -> Alertmanager.Webhook? {
        let fields = reader.fields(
            field, required: ["url"], optional: ["token"], allowsShorthand: true)
        let token = secret(fields["token"])
        guard let urlField = fields["url"], let url = reader.text(urlField, .url) else {
            return nil
        }
        reader.warnOfVariable(inURL: url, urlField)
        return Alertmanager.Webhook(url: url, token: token)
    }

    private func email(_ field: Field?) -> Alertmanager.Email? {
        guard let field else { return nil }
        let fields = reader.fields(
            field, required: ["to", "from", "server"], optional: ["user", "password", "tls"])
        let listed = reader.elements(fields["to"], max: Self.recipientsMax)
        if let to = fields["to"], listed.isEmpty { reader.report(.missing, to, "name a recipient") }
        let recipients = listed.compactMap { reader.text($0, .email) }
        let sender = reader.text(fields["from"], .email)
        let server = reader.text(fields["server"], .endpoint).flatMap {
            try? SocketAddress.parse($0)
        }
        let (user, password) = (reader.text(fields["user"]), secret(fields["password"]))
        let requiresTLS = reader.value(fields["tls"], as: .boolean) != "false"
        if (fields["user"] == nil) != (fields["password"] == nil) {
            reader.report(.missing, field, "`user` and `password` are needed together")
        }
        if !requiresTLS, let password = fields["password"] {
            reader.report(.conflict, password, "cannot be sent without `tls`")
        }
        guard let sender, let server else { return nil }
        var email = Alertmanager.Email(recipients: recipients, sender: sender, server: server)
        (email.requiresTLS, email.user, email.password) = (requiresTLS, user, password)
        return email
    }
}
