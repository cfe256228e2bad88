// The settings that every daemon has.

import Configuration
import KVBase
import SystemdSupport

public enum CommonSettings {
    static let all: [Setting] = [
        Setting(
            "log.level", .choice(LogLevel.allCases.map(\.name)), default: "info",
            reloads: true, help: "Minimum severity of the messages that are logged."),
        Setting(
            "log.format", .choice(Log.Format.allCases.map(\.rawValue)), default: "auto",
            help:
                "Log format. auto: structured fields under journald, text on a terminal, otherwise JSON lines."
        ),
        Setting(
            "log.burst", .integer(0...1_000_000), default: String(Log.burstDefault), reloads: true,
            help:
                "Maximum log messages of one kind per ten seconds; the rest are counted and"
                + " suppressed. 0: no limit."),
        Setting(
            "listen.admin", .address,
            help: "Address of /metrics, /livez, /readyz and /debug; without it there is no admin"
                + " HTTP."),
        announcement("admin", of: "listen.admin"),
        Setting(
            "admin.tls", .boolean, default: "false",
            help: "Serve the admin pages over TLS, with the certificate that the cluster issues for"
                + " the daemon's host names. Until it is issued, an untrusted temporary certificate"
                + " is used."),
        Setting(
            "admin.open", .list, default: AdminAccess.openable.joined(separator: ","),
            reloads: true,
            help:
                "Which of livez, readyz and metrics need no authentication; the others require"
                + " admin.token or an operator's identity."),
        Setting(
            "admin.token", .string, secret: true, reloads: true,
            help:
                "Token for the endpoints not listed in admin.open, sent as `Authorization:"
                + " Bearer TOKEN`."),
        Setting(
            "limits.open-files", .integer(256...10_000_000), default: "4096",
            help: "Warn at startup if the open file limit is below this."),
        Setting(
            "metrics.names", .boolean, default: "true",
            help: "Export table, user and client names in metrics. Controllers also omit them if a"
                + " router has this off."),
    ]

    /// Declares the setting for the address that is advertised instead of the listening one.
    public static func announcement(_ key: String, of listening: String) -> Setting {
        Setting(
            "announce.\(key)", .address,
            help:
                "Address to advertise instead of \(listening), for a container or a machine"
                + " behind NAT.")
    }

    /// The data backup settings of nodes, which upload, and controllers, which keep the catalogue.
    public static let dataBackup: [Setting] = [
        Setting(
            "backup.destination", .string,
            help:
                "Enables the continuous backup of data and metadata: an existing shared directory, or"
                + " s3://BUCKET/PREFIX?endpoint=URL&region=NAME&ca=FILE&addressing=virtual."
                + " The same for all nodes and controllers."),
        Setting(
            "backup.credentials", .path,
            help:
                "File with S3 access keys or a credential_process; without it "
                + "$CREDENTIALS_DIRECTORY/backup, the environment, or ~/.aws/credentials."),
        Setting(
            "backup.key", .path, credential: true,
            help:
                "File with the encryption keys of the data and metadata backups (kvctl backup key)."
                + " The same for all nodes and controllers."),
        Setting(
            "data-backup.to", .string,
            help:
                "Instead of backup.destination, a destination for the data backup alone: a"
                + " shared directory, or s3://BUCKET/PREFIX?endpoint=URL&region=NAME&ca=FILE. The"
                + " same for all nodes and controllers."),
        Setting(
            "data-backup.credentials", .path,
            help:
                "File with S3 access keys or a credential_process; without it "
                + "$CREDENTIALS_DIRECTORY/backup, the environment, or ~/.aws/credentials."),
        Setting(
            "data-backup.key", .path, credential: true,
            help:
                "Instead of backup.key, a file with encryption keys for the data backup alone."
                + " The same for all nodes and controllers."),
    ]

    static func check(_ settings: Settings) throws(DatabaseError) {
        for page in settings.list("admin.open") where !AdminAccess.openable.contains(page) {
            throw DatabaseError(
                .invalidRequest,
                "\(settings.origin("admin.open")): admin.open: \"\(page)\" is not one of "
                    + AdminAccess.openable.joined(separator: ", "))
        }
    }

    static func logLevel(_ settings: Settings) -> LogLevel {
        // The loader has checked that the value is the name of a level.
        LogLevel(name: settings.string("log.level"))!
    }

    static func logFormat(_ settings: Settings) -> Log.Format {
        Log.Format(rawValue: settings.string("log.format"))!
    }
}

extension Settings {
    /// An address setting, nil when it is unset.
    public func address(_ name: String) throws(DatabaseError) -> SocketAddress? {
        guard let text = optionalString(name) else { return nil }
        return try SocketAddress.parse(text)
    }

    /// Returns the address at which others reach the admin server: `announce.admin` if it is set, otherwise
    /// `listen.admin`, with `port` in place of its port if given. Empty if neither is set.
    public func adminAddress(port: UInt16? = nil) throws(DatabaseError) -> String {
        if let announced = try address("announce.admin") { return announced.description }
        guard let own = try address("listen.admin") else { return "" }
        return SocketAddress(host: own.host, port: port ?? own.port).description
    }

    /// Whether any `listen.*` setting in `declared` has the host `0.0.0.0`, which means every interface, but only for
    /// IPv4.
    func listensOnIPv4Only(_ declared: [Setting]) -> Bool {
        declared.contains {
            $0.name.hasPrefix("listen.") && (try? address($0.name))?.host == "0.0.0.0"
        }
    }

    /// A list of addresses, empty when unset.
    public func addresses(_ name: String) throws(DatabaseError) -> [SocketAddress] {
        var addresses: [SocketAddress] = []
        for text in list(name) { addresses.append(try SocketAddress.parse(text)) }
        return addresses
    }
}
