// The router's debug pages, built from the state that the event loop last published.

import AdminHTTP
import Daemon
import EventLoop
import KVBase
import Metrics
import RouterCore
import ShardCore
import Synchronization

extension RouterStatus {
    /// Adds `/debug/queues`, `/debug/problems`, `/debug/unproven`, `/debug/who` and `/debug/slow`.
    func addPages(to daemon: DaemonContext) {
        daemon.addDebugPage("queues") { [self] _ in queuesPage() }
        daemon.addDebugPage("problems") { [self] _ in
            let problems = current.problems.map(JSONText.quoted).joined(separator: ",")
            return .json("{\"problems\":[\(problems)]}\n")
        }
        daemon.addDebugPage("unproven") { [self] _ in
            let now = EventLoop.wallClockNanoseconds() / 1_000_000
            return .json(unprovenClients.withLock { $0.text(at: now) })
        }
        daemon.addDebugPage("who") { [self] _ in Self.dated(usage.fields) }
        daemon.addDebugPage("slow") { [self] _ in
            Self.dated("\"requests\":[\(current.slow.map(\.json).joined(separator: ","))]")
        }
    }

    /// Returns a JSON object with `fields` and a field `now`, this machine's clock in milliseconds since 1970, with
    /// which a reader can compare the times in `fields`.
    private static func dated(_ fields: String) -> AdminResponse {
        .json("{\(fields),\"now\":\(EventLoop.wallClockNanoseconds() / 1_000_000)}\n")
    }

    private func queuesPage() -> AdminResponse {
        let snapshot = current
        let nodes = snapshot.links.map {
            "{\"node\":\"\($0.node)\",\"name\":\(JSONText.quoted($0.name))"
                + ",\"connected\":\($0.isOpen),\"unsent_bytes\":\($0.unsentBytes)}"
        }
        return .json(
            "{\"operations\":\(snapshot.pendingOperations)"
                + ",\"operation_bytes\":\(snapshot.pendingBytes)"
                + ",\"clients\":\(snapshot.clients)"
                + ",\"map_revision\":\"\(snapshot.revision.mapText)\""
                + ",\"groups_unroutable\":\(snapshot.groupsUnroutable)"
                + ",\"controller_connected\":\(snapshot.controllerIsConnected)"
                + ",\"nodes\":[\(nodes.joined(separator: ","))]}\n")
    }
}

extension UsageReport {
    fileprivate var fields: String {
        let tables = tables.lines.map {
            "{\"table\":\(JSONText.quoted($0.name)),\"id\":\($0.id.rawValue),\($0.usage.json)}"
        }
        let clients = clients.lines.map { line in
            let used = (tablesOfClients[line.key] ?? []).map(JSONText.quoted).joined(separator: ",")
            return
                "{\"name\":\(JSONText.quoted(line.key.name)),\"user\":\(JSONText.quoted(line.key.user))"
                + ",\"address\":\(JSONText.quoted(line.key.host)),\(line.usage.json)"
                + ",\"tables\":[\(used)]}"
        }
        return "\"span_ms\":\(span.count / 1_000_000),\"busy_ms\":\(busy.count / 1_000_000)"
            + ",\"tables\":[\(tables.joined(separator: ","))]"
            + ",\"other_tables\":{\(self.tables.rest.json)}"
            + ",\"clients\":[\(clients.joined(separator: ","))]"
            + ",\"other_clients\":{\(self.clients.rest.json)},\"answers\":\(responses.json)"
    }
}

extension ResponseHistory {
    fileprivate var json: String {
        let recent = recent
        let durations = recent.durations.enumerated().map { position, count in
            let above =
                position == 0 ? 0 : DurationHistogram.Scale.requests.bound(position - 1).count
            return "{\"above_us\":\(above / 1_000),\"count\":\(count)}"
        }
        let troubles = troubles.map {
            "{\"at\":\($0.at),\"slow\":\($0.slow),\"errors\":\($0.errors)}"
        }
        return "{\"commands\":\(recent.commands),\"errors\":\(recent.errors)"
            + ",\"durations\":[\(durations.joined(separator: ","))]"
            + ",\"troubles_ms\":\(troublesSpan.count / 1_000_000)"
            + ",\"troubles\":[\(troubles.joined(separator: ","))]}"
    }
}

extension SlowLog.Entry {
    fileprivate var json: String {
        func milliseconds(_ time: Nanoseconds?) -> String {
            time.map { "\($0.count / 1_000_000)" } ?? "null"
        }
        let tried = stays.map { stay in
            "{\"node\":\(stay.node.isEmpty ? "null" : JSONText.quoted(stay.node))"
                + ",\"took_ms\":\(milliseconds(stay.took))"
                + ",\"reason\":\(stay.reason.map { JSONText.quoted($0.name) } ?? "null")}"
        }
        let digest = script.isEmpty ? "" : ",\"script\":\(JSONText.quoted(script))"
        return "{\"at\":\(endedAt),\"took_ms\":\(milliseconds(took))"
            + ",\"command\":\(JSONText.quoted(command)),\"result\":\"\(result.name)\""
            + ",\"table\":\(JSONText.quoted(table))"
            + ",\"key\":\(JSONText.quoted(EscapedText.text(key))),\"bytes\":\(bytes)\(digest)"
            + ",\"client\":\(JSONText.quoted(String(decoding: clientName, as: UTF8.self)))"
            + ",\"user\":\(JSONText.quoted(user)),\"address\":\(JSONText.quoted(address))"
            + ",\"queue_ms\":\(milliseconds(queued)),\"upstream_ms\":\(milliseconds(upstream))"
            + ",\"executed_ms\":\(milliseconds(executed)),\"waited_ms\":\(milliseconds(waited))"
            + ",\"node\":\(node.isEmpty ? "null" : JSONText.quoted(node))"
            + ",\"tried\":[\(tried.joined(separator: ","))]}"
    }
}
