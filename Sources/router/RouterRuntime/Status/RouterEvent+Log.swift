// The log messages for the connection core's events.

import KVBase
import RouterCore
import ShardCore
import SystemdSupport

extension RouterEvent {
    func write(to log: ComponentLog) {
        switch self {
        case .refused(let why, let user, let address, let site):
            log.warning(
                "client refused: \(why)",
                [LogField("user", user.prefix(64)), LogField("address", address)],
                file: site.file, line: site.line)
        case .credentialsWithdrawn(let user, let address):
            log.notice(
                "client closed: its user was dropped, disabled or revoked, or its password was changed",
                [LogField("user", user), LogField("address", address)])
        case .httpRequest(let address):
            log.warning(
                "client closed: it sent an HTTP request to the Redis port",
                [LogField("address", address)])
        case .inputBudgetExceeded(let error, let user, let address, let bytes):
            log.warning(
                "client closed: \(error.message)",
                [LogField("user", user), LogField("address", address), LogField("bytes", bytes)])
        case .connectionShareExceeded(let user, let address):
            log.warning(
                "client closed: clients.max or the open file limit is reached, and the client has not"
                    + " logged in or its user has its share of the connections",
                [LogField("user", user), LogField("address", address)])
        case .outputLimitExceeded(let error, let address):
            log.warning("client \(address) closed: \(error.message)")
        case .subscriptionsEnded(let clients):
            log.notice(
                "closing subscribers: the pub/sub hub changed, was lost, or dropped their subscriptions",
                [LogField("clients", clients)])
        case .invalidMap(let revision):
            log.error(
                "invalid cluster map: the shards of a table do not cover its whole key range",
                [LogField("revision", revision.mapText)])
        case .slowRequest(let slow):
            log.warning("slow request", Self.fields(of: slow), event: .slowRequest)
        }
    }

    /// Returns the log fields of a slow command. If the command has several operations, the queue and upstream times
    /// refer to the last operation. The key is left out, since readers of the log may have no permission for it.
    private static func fields(of slow: SlowLog.Entry) -> [LogField] {
        func milliseconds(_ name: String, _ duration: Nanoseconds) -> LogField {
            LogField("\(name)_ms", duration.count / 1_000_000)
        }
        var fields = [
            LogField("op", slow.operation.name), LogField("result", slow.result.name),
            milliseconds("took", slow.took),
        ]
        if let queued = slow.queued, let upstream = slow.upstream {
            fields += [
                milliseconds("queue", queued), milliseconds("upstream", upstream),
                LogField("node", slow.node),
            ]
        }
        if let executed = slow.executed, let waited = slow.waited {
            fields += [milliseconds("executed", executed), milliseconds("waited", waited)]
        }
        if slow.stays.count > 1 {
            let tried = slow.stays.map { stay in
                "\(stay.node.isEmpty ? "none" : stay.node) \(stay.took.count / 1_000_000) ms"
                    + (stay.reason.map { " (\($0.name))" } ?? "")
            }
            fields.append(LogField("tried", tried.joined(separator: ", ")))
        }
        fields += [
            LogField("command", slow.command), LogField("table", slow.table),
            LogField("bytes", slow.bytes),
            LogField("client", String(decoding: slow.clientName, as: UTF8.self)),
            LogField("user", slow.user), LogField("address", slow.address),
        ]
        if !slow.script.isEmpty { fields.append(LogField("script", slow.script)) }
        return fields
    }
}
