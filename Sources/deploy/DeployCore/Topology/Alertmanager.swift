// The Alertmanager that a topology file installs, and where it sends notifications.
import KVBase

extension Topology {
    public struct Alertmanager: Equatable, Sendable {
        public static let defaultPort: UInt16 = 9093
        public static let unit = "rangekeeper-alertmanager.service"

        public var host: String
        public var port: UInt16
        /// The channels that get critical alerts, and also warnings unless `warnings` is set.
        public var receiver: [Channel]
        public var warnings: [Channel]?
        /// The webhook of a dead man's switch: an outside service that is notified every minute, and pages when the
        /// notifications stop.
        public var heartbeat: Webhook?

        public init(host: String, port: UInt16 = defaultPort, receiver: [Channel]) {
            self.host = host
            self.port = port
            self.receiver = receiver
        }
    }

    /// The address at which Prometheus reaches the topology's Alertmanager, or nil without one. Anyone who can connect
    /// to Alertmanager can silence alerts, so it listens only on loopback if it shares a host with Prometheus.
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
        /// The webhook's URL. It must not contain a secret, because Alertmanager 0.25 cannot read it from a file, and
        /// shows it on its status page.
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
        /// The SMTP user name. `user` and `password` are either both set or both nil.
        public var user: String?
        public var password: Topology.SecretSource?

        public init(recipients: [String], sender: String, server: SocketAddress) {
            self.recipients = recipients
            self.sender = sender
            self.server = server
        }
    }
}
