import KVBase

/// The `receivers` section of Alertmanager's configuration, with the three names that `AlertRouting` refers to. It uses
/// only what Alertmanager 0.25 of Debian 12 supports, and names each secret by the path of a systemd credential.
struct AlertReceivers {
    private(set) var credentials: [(name: String, source: Topology.SecretSource)] = []
    /// Whether a receiver connects to a controller over TLS, so that Alertmanager needs the cluster's CA certificate.
    private(set) var needsAuthority = false
    private var lines = ["receivers:"]

    // Go templates for a notification. It can hold alerts of several names, and both firing and resolved ones.
    private static let mainAlert = "(index (or .Alerts.Firing .Alerts) 0)"
    private static let title =
        "{{ .CommonLabels.cluster }}: {{ \(mainAlert).Labels.alertname }} {{ .Status }}"
    private static let summary =
        "{{ range .Alerts.Firing }}{{ .Annotations.summary }}. {{ .Annotations.description }} {{ end }}"
        + "{{ range .Alerts.Resolved }}Resolved: {{ .Annotations.summary }}. {{ end }}"
    private static let runbook = "{{ \(mainAlert).Annotations.runbook_url }}"
    /// Alertmanager opens this SMTP port with TLS. With `require_tls`, version 0.25 would demand STARTTLS as well.
    private static let implicitTLSPort: UInt16 = 465

    var text: String { lines.joined(separator: "\n") }

    init(_ alertmanager: Topology.Alertmanager, _ topology: Topology) {
        lines.append("  - name: on-call")
        for channel in alertmanager.receiver { add(channel, of: "receiver", severity: "critical") }
        lines.append("  - name: working-day")
        let key = alertmanager.warnings == nil ? "receiver" : "warnings"
        for channel in alertmanager.warnings ?? alertmanager.receiver {
            add(channel, of: key, severity: "warning")
        }
        lines.append("  - name: dead-mans-switch")
        addHeartbeats(alertmanager.heartbeat, topology)
    }

    /// Appends a notification channel, such as email or Slack, to the receiver that was added last. `key` is the
    /// receiver's key in the topology file, from which credentials get their names.
    private mutating func add(
        _ channel: Topology.Alertmanager.Channel, of key: String, severity: String
    ) {
        let kind: String
        var fields = ["send_resolved: true"]
        switch channel {
        case .webhook(let webhook):
            kind = "webhook"
            fields += self.fields(of: webhook, credential: "\(key).webhook")
        case .email(let email):
            kind = "email"
            fields += self.fields(of: email, credential: "\(key).email")
        case .slack(let url):
            kind = "slack"
            fields += [
                "api_url_file: \(credential("\(key).slack", url))",
                "title: '\(Self.title)'",
                "title_link: '\(Self.runbook)'", "text: '\(Self.summary)'",
            ]
        case .pagerDuty(let routingKey):
            kind = "pagerduty"
            fields += [
                "routing_key_file: \(credential("\(key).pagerduty", routingKey))",
                "severity: \(severity)",
                "description: '{{ .CommonLabels.cluster }}: \(Self.summary)'",
                "links: [{text: Runbook, href: '\(Self.runbook)'}]",
            ]
        }
        lines.append("    \(kind)_configs:")
        addEntry(fields)
    }

    /// Adds the webhooks that receive Alertmanager's heartbeat: the operator's service `own`, if any, and every
    /// controller with an admin port, so that `kvctl doctor` notices when heartbeats stop.
    private mutating func addHeartbeats(_ own: Topology.Alertmanager.Webhook?, _ topology: Topology)
    {
        var entries = own.map { [fields(of: $0, credential: "heartbeat")] } ?? []
        for (host, daemon) in topology.daemons(.controller)
        where host.listenAddress(of: daemon, .admin) != nil {
            let usesTLS = topology.settings(of: daemon, on: host)["admin.tls"] == "true"
            needsAuthority = needsAuthority || usesTLS
            let address = host.address(of: daemon, .admin)
            let webhook = Topology.Alertmanager.Webhook(
                url: "\(usesTLS ? "https" : "http")://\(address)/alerts/heartbeat",
                token: topology.prometheus?.token)
            entries.append(fields(of: webhook, credential: "token", trustsCluster: usesTLS))
        }
        if !entries.isEmpty { lines.append("    webhook_configs:") }
        for fields in entries { addEntry(["send_resolved: false"] + fields) }
    }

    private mutating func fields(
        of webhook: Topology.Alertmanager.Webhook, credential name: String,
        trustsCluster: Bool = false
    ) -> [String] {
        var options = trustsCluster ? ["  tls_config: {ca_file: \(DesiredHost.authorityFile)}"] : []
        if let token = webhook.token {
            options.append("  authorization: {credentials_file: \(credential(name, token))}")
        }
        return ["url: \(JSONText.quoted(webhook.url))"]
            + (options.isEmpty ? [] : ["http_config:"] + options)
    }

    private mutating func fields(of email: Topology.Alertmanager.Email, credential name: String)
        -> [String]
    {
        let domain = String(email.sender.split(separator: "@").last ?? "")
        var fields = [
            "to: \(JSONText.quoted(email.recipients.joined(separator: ", ")))",
            "from: \(JSONText.quoted(email.sender))",
            "smarthost: \(JSONText.quoted(email.server.description))",
            "require_tls: \(email.requiresTLS && email.server.port != Self.implicitTLSPort)",
            // Strict relays refuse the default, localhost.
            "hello: \(JSONText.quoted(domain))",
            // The default letter links to Alertmanager's port, which may listen only on loopback.
            "headers: {Subject: '\(Self.title)'}", "html: ''",
            "text: '\(Self.summary)Runbook: \(Self.runbook)'",
        ]
        if let user = email.user, let password = email.password {
            fields.append("auth_username: \(JSONText.quoted(user))")
            fields.append("auth_password_file: \(credential(name, password))")
        }
        return fields
    }

    private mutating func addEntry(_ fields: [String]) {
        lines += fields.enumerated().map { ($0 == 0 ? "      - " : "        ") + $1 }
    }

    /// Registers a secret as a systemd credential of Alertmanager, and returns the path at which Alertmanager reads it.
    private mutating func credential(_ name: String, _ source: Topology.SecretSource) -> String {
        if !credentials.contains(where: { $0.name == name }) { credentials.append((name, source)) }
        return "/run/credentials/\(Topology.Alertmanager.unit)/\(name)"
    }
}
