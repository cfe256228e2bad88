// The settings that every daemon has.

import Configuration
import KVBase
import SystemdSupport

public enum CommonSettings {
    static let all: [Setting] = [
        Setting(
            "log.level", .choice(LogLevel.allCases.map(\.name)), default: "info",
            reloads: true, help: "Messages of lesser weight are dropped."),
        Setting(
            "log.format", .choice(Log.Format.allCases.map(\.rawValue)), default: "auto",
            help: "auto: the journal's fields, text on a terminal, otherwise JSON lines."),
        Setting(
            "log.burst", .integer(0...1_000_000), default: String(Log.burstDefault), reloads: true,
            help:
                "Messages of one kind in ten seconds; what comes beyond is counted and left out. 0:"
                + " no limit."),
        Setting(
            "listen.admin", .address,
            help: "Address of /metrics, /livez, /readyz and /debug; without it there is no admin"
                + " HTTP."),
        announcement("admin", of: "listen.admin"),
        Setting(
            "admin.tls", .boolean, default: "false",
            help: "Serve the admin pages over TLS, with the certificate that the cluster gives the"
                + " daemon for its host names; until it has one, it shows one that proves nothing."),
        Setting(
            "admin.open", .list, default: AdminAccess.openable.joined(separator: ","),
            reloads: true,
            help:
                "Which of livez, readyz and metrics everybody may read who reaches the address; the"
                + " others are for programs with admin.token, and for operators."),
        Setting(
            "admin.token", .string, secret: true, reloads: true,
            help:
                "The token that programs send as `Authorization: Bearer TOKEN` to read what admin.open leaves"
                + " out."),
        Setting(
            "limits.open-files", .integer(256...10_000_000), default: "4096",
            help: "Warn at the start when fewer open files than this are allowed."),
    ]

    /// The setting that says what others are told instead of where this daemon listens.
    public static func announcement(_ key: String, of listening: String) -> Setting {
        Setting(
            "announce.\(key)", .address,
            help:
                "The address that others get instead of \(listening): for a container or a machine behind"
                + " NAT, which are reached at another address than they have.")
    }

    /// Of nodes, which store the data, and of controllers, which keep the catalogue of what is stored.
    public static let dataBackup: [Setting] = [
        Setting(
            "data-backup.to", .string,
            help:
                "Where the data is backed up to, without pause: a directory that all see, or "
                + "s3://BUCKET/PREFIX?endpoint=URL&region=NAME&ca=FILE. The same for all nodes and"
                + " controllers."),
        Setting(
            "data-backup.credentials", .path,
            help:
                "File with aws_access_key_id and aws_secret_access_key; without it "
                + "$CREDENTIALS_DIRECTORY/backup, the environment, or ~/.aws/credentials."),
        Setting(
            "data-backup.key", .path, credential: true,
            help:
                "File with the keys that the backup of the data is encrypted with; without it, it is "
                + "not encrypted. The same for all nodes and controllers."),
    ]

    static func check(_ settings: Settings) throws(DatabaseError) {
        for page in settings.list("admin.open") where !AdminAccess.openable.contains(page) {
            throw DatabaseError(
                .invalidRequest,
                "\(settings.origin("admin.open")): admin.open: \"\(page)\" is none of "
                    + AdminAccess.openable.joined(separator: ", "))
        }
    }

    static func logLevel(_ settings: Settings) -> LogLevel {
        // The choice admits nothing else.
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

    /// Where others reach the admin server, which got `port`; empty without one.
    public func adminAddress(port: UInt16? = nil) throws(DatabaseError) -> String {
        if let told = try address("announce.admin") { return told.description }
        guard let own = try address("listen.admin") else { return "" }
        return SocketAddress(host: own.host, port: port ?? own.port).description
    }

    /// Whether one of the `declared` ports is on every interface, but not in both families.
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
