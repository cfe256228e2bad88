// Logs controllers and routers that come, go or change version. Nodes are logged as they register.

import KVBase

struct DaemonChanges: Sendable {
    private struct Key: Hashable {
        var kind: FormatUpgrade.Daemon.Kind
        var name: String

        init(_ daemon: FormatUpgrade.Daemon) { (kind, name) = (daemon.kind, daemon.name) }
    }

    /// A daemon's state as last logged.
    private struct Known {
        var isUp = false
        /// The program version, or empty if it is unknown.
        var version = ""
        var throttle = LogThrottle(longest: .seconds(600))
    }

    /// The state of each daemon. It is used only for look-up, so its order does not matter.
    private var known: [Key: Known] = [:]

    /// Returns a log message for each daemon that connected, disconnected or changed version, rate-limited per daemon.
    /// `daemons` must list all controllers and routers. While they reconnect to a newly active controller
    /// (`isSettling`), changes are recorded without a message.
    mutating func changesToLog(
        of daemons: [FormatUpgrade.Daemon], isSettling: Bool, now: Instant
    ) -> [String] {
        // Routers may share a name.
        let up = Set(daemons.filter(\.isUp).map(Key.init))
        var news: [String] = []
        var next: [Key: Known] = [:]
        for daemon in daemons where next[Key(daemon)] == nil {
            let key = Key(daemon)
            var one = known[key] ?? Known()
            let isUp = up.contains(key)
            let version = isUp && !daemon.version.isEmpty ? daemon.version : one.version
            let isNewVersion = !one.version.isEmpty && version != one.version
            if isSettling {
                (one.isUp, one.version) = (isUp, version)
            } else if isUp != one.isUp || isNewVersion {
                if one.throttle.allows(now) {
                    news.append(Self.words(key, from: one, isUp: isUp, version))
                    one.throttle.recordEntry(now)
                    (one.isUp, one.version) = (isUp, version)
                }
            } else {
                one.version = version
            }
            next[key] = one
        }
        known = next
        return news
    }

    private static func words(
        _ key: Key, from before: Known, isUp: Bool, _ version: String
    ) -> String {
        let kind = "\(key.kind)"
        let name = key.name.hasPrefix(kind) ? key.name : "\(kind) \(key.name)"
        guard isUp else { return "\(name) disconnected" }
        let isNewVersion = !before.version.isEmpty && version != before.version
        let runs =
            version.isEmpty
            ? "" : "runs \(version)" + (isNewVersion ? " now, was \(before.version)" : "")
        return before.isUp
            ? "\(name) \(runs)" : "\(name) connected" + (runs.isEmpty ? "" : " and \(runs)")
    }
}
