// The Alertmanager that a topology file installs, and where it sends notifications.
import KVBase

extension Topology {
    public struct Alertmanager: Equatable, Sendable {
        public static let defaultPort: UInt16 = 9093
        public static let unit = "rangekeeper-alertmanager.service"

        public var host: String
        public var port: UInt16
        /// Gets critical alerts, and also warnings unless `warnings` is set.
        public var receiver: [Channel]
        public var warnings: [Channel]?
        /// A dead man's switch: a service that pages when the notification of every minute stops.
        public var heartbeat: Webhook?

        public init(host: String, port: UInt16 = defaultPort, receiver: [Channel]) {
            self.host = host
            self.port = port
            self.receiver = receiver
        }
    }

    /// Where Prometheus reaches the Alertmanager of the file. Anyone who can connect to it can silence alerts, so it
    /// listens only on loopback if both share a host.
    public var alertmanagerAddress: SocketAddress? {
        guard let alertmanager, let host = host(named: alertmanager.host) else { return nil }
        return SocketAddress(
            host: host.name == prometheus?.host ? "127.0.0.1" : host.address,
            port: alertmanager.port)
    }
}

extension Topology.Alertmanager {
    /// One way of notifying people.
    public enum Channel: Equatable, Sendable {
        case webhook(Webhook)
        case email(Email)
        /// The secret is the URL of an incoming webhook.
        case slack(Topology.SecretSource)
        /// The secret is an integration key for the Events API v2.
        case pagerDuty(Topology.SecretSource)
    }

    public struct Webhook: Equatable, Sendable {
        /// It cannot be a secret: Alertmanager 0.25 reads it from no file, and shows it on its status page.
        public var url: String
        /// A bearer token.
        public var token: Topology.SecretSource?

        public init(url: String, token: Topology.SecretSource? = nil) {
            self.url = url
            self.token = token
        }
    }

    public struct Email: Equatable, Sendable {
        public var recipients: [String]
        public var sender: String
        public var server: SocketAddress
        public var requiresTLS = true
        /// The SMTP login. Either both are set, or neither.
        public var user: String?
        public var password: Topology.SecretSource?

        public init(recipients: [String], sender: String, server: SocketAddress) {
            self.recipients = recipients
            self.sender = sender
            self.server = server
        }
    }
}
