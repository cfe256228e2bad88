import KVBase
import RESP
import RedisCommands
import SecurityCore

extension CommandTable {
    static let latencyCommands: [CommandDefinition] =
        container(
            "slowlog", .server, "inspect the log of commands that took longer than slow.request")
        + [
            CommandDefinition(
                name: "slowlog|get", arity: -2, group: .server, access: .role(.viewer),
                syntax: "[count]",
                summary:
                    "return the latest slow log entries: id, time, microseconds, command, client"
            ) { $0.latencyCommands.listSlowCommands($1) },
            CommandDefinition(
                name: "slowlog|len", arity: 2, group: .server, access: .nothing,
                summary: "return the number of slow log entries"
            ) { session, _ in
                let count = session.router.slowLog.entries.count
                session.pipeline.reply { $0.integer(Int64(count)) }
            },
            CommandDefinition(
                name: "slowlog|reset", arity: 2, group: .server, access: .role(.operator),
                summary: "clear the slow log"
            ) { session, _ in
                session.router.slowLog.clear()
                session.pipeline.reply { $0.ok() }
            },
        ]
        + container("latency", .server, "inspect command latency") + [
            CommandDefinition(
                name: "latency|histogram", arity: -2, group: .server, access: .nothing,
                syntax: "[kind [kind ...]]",
                summary:
                    "return cumulative latency histograms: get, put, delete, list, table, other"
            ) { $0.latencyCommands.listHistograms($1) },
            CommandDefinition(
                name: "latency|latest", arity: 2, group: .server, access: .nothing,
                summary: "always returns an empty list: latency events are not recorded"
            ) { session, _ in session.pipeline.reply { $0.array(count: 0) } },
            CommandDefinition(
                name: "latency|history", arity: 3, group: .server, access: .nothing,
                syntax: "event",
                summary: "always returns an empty list: latency events are not recorded"
            ) { session, _ in session.pipeline.reply { $0.array(count: 0) } },
            CommandDefinition(
                name: "latency|graph", arity: 3, group: .server, access: .nothing, syntax: "event",
                summary: "not supported: latency events are not recorded"
            ) { session, command in
                let event = command.text(2).prefix(32)
                session.pipeline.reply(
                    DatabaseError(
                        .invalidRequest, "No samples available for event '\(event)'"))
            },
            CommandDefinition(
                name: "latency|reset", arity: -2, group: .server, access: .nothing,
                syntax: "[event [event ...]]",
                summary: "always returns 0: latency events are not recorded"
            ) { session, _ in session.pipeline.reply { $0.integer(0) } },
            CommandDefinition(
                name: "latency|doctor", arity: 2, group: .server, access: .nothing,
                summary: "return advice on diagnosing latency"
            ) { session, _ in
                session.pipeline.reply {
                    $0.bulk(
                        "SLOWLOG GET lists slow commands, the router's log has their timings, and kvctl doctor checks the cluster.\n"
                    )
                }
            },
        ]
}

/// Runs SLOWLOG and LATENCY from the router's slow log and histograms.
struct LatencyCommands {
    let router: Router
    let pipeline: Pipeline

    fileprivate func listSlowCommands(_ command: ParsedCommand) {
        guard command.count <= 3 else { return pipeline.reply(.wrongArity("slowlog|get")) }
        var count = 10
        if command.count == 3 {
            guard let wanted = command.integer(2), wanted >= -1 else {
                return pipeline.reply(
                    DatabaseError(
                        .invalidRequest, "count should be greater than or equal to -1"))
            }
            count = wanted < 0 ? .max : Int(wanted)
        }
        let entries = router.slowLog.entries.suffix(count).reversed()
        pipeline.reply { writer in
            writer.array(count: entries.count)
            for entry in entries {
                writer.array(count: 6)
                writer.integer(Int64(entry.number))
                writer.integer(Int64(entry.endedAt / 1_000))
                writer.integer(Int64(entry.took.count / 1_000))
                var words = [Bytes(entry.table.utf8), entry.key].filter { !$0.isEmpty }
                if !entry.script.isEmpty {
                    words += [Bytes("script".utf8), Bytes(entry.script.utf8)]
                }
                writer.array(count: 1 + words.count)
                writer.bulk(entry.command)
                for word in words { writer.bulk(word) }
                writer.bulk(entry.address)
                writer.bulk(entry.clientName)
            }
        }
    }

    fileprivate func listHistograms(_ command: ParsedCommand) {
        let wanted = (2..<command.count).map { command.text($0).lowercased() }
        let histograms = OperationClass.allCases
            .filter { wanted.isEmpty || wanted.contains($0.name) }
            .map { (name: $0.name, latencies: router.latencies(of: $0)) }
            .filter { $0.latencies.count > 0 }
        pipeline.reply { writer in
            writer.map(pairs: histograms.count)
            for histogram in histograms {
                writer.bulk(histogram.name)
                writer.map(pairs: 2)
                writer.bulk("calls")
                writer.integer(Int64(histogram.latencies.count))
                writer.bulk("histogram_usec")
                let buckets = histogram.latencies.buckets.filter { $0.count > 0 }
                writer.map(pairs: buckets.count)
                var sum: UInt64 = 0
                for (bound, count) in buckets {
                    sum += count
                    writer.integer(Int64(bound.count / 1_000))
                    writer.integer(Int64(sum))
                }
            }
        }
    }
}

extension ClientSession {
    fileprivate var latencyCommands: LatencyCommands {
        LatencyCommands(router: router, pipeline: pipeline)
    }
}
