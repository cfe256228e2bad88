// SLOWLOG and LATENCY: which commands took long, from what the router's metrics and its log know.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore

extension CommandTable {
    static let latencyCommands: [CommandDefinition] =
        container(
            "slowlog", .server, "inspect the log of commands that took longer than slow.request")
        + [
            CommandDefinition(
                name: "slowlog|get", arity: -2, group: .server, access: .role(.viewer),
                form: "[count]",
                summary:
                    "return the latest slow log entries: id, time, microseconds, command, client"
            ) { $0.tellSlowest($1) },
            CommandDefinition(
                name: "slowlog|len", arity: 2, group: .server, access: .nothing,
                summary: "return the number of slow log entries"
            ) { session, _ in
                let count = session.router.slowLog.entries.count
                session.reply { $0.integer(Int64(count)) }
            },
            CommandDefinition(
                name: "slowlog|reset", arity: 2, group: .server, access: .role(.operator),
                summary: "clear the slow log"
            ) { session, _ in
                session.router.slowLog.clear()
                session.reply { $0.ok() }
            },
        ]
        + container("latency", .server, "inspect command latency") + [
            CommandDefinition(
                name: "latency|histogram", arity: -2, group: .server, access: .nothing,
                form: "[kind [kind ...]]",
                summary:
                    "return cumulative latency histograms: get, put, delete, list, table, other"
            ) { $0.tellDurations($1) },
            CommandDefinition(
                name: "latency|latest", arity: 2, group: .server, access: .nothing,
                summary: "always returns an empty list: latency events are not recorded"
            ) { session, _ in session.reply { $0.array(count: 0) } },
            CommandDefinition(
                name: "latency|history", arity: 3, group: .server, access: .nothing, form: "event",
                summary: "always returns an empty list: latency events are not recorded"
            ) { session, _ in session.reply { $0.array(count: 0) } },
            CommandDefinition(
                name: "latency|graph", arity: 3, group: .server, access: .nothing, form: "event",
                summary: "not supported: latency events are not recorded"
            ) { session, command in
                let event = command.text(2).prefix(32)
                session.reply(
                    DatabaseError(
                        .invalidRequest, "No samples available for event '\(event)'"))
            },
            CommandDefinition(
                name: "latency|reset", arity: -2, group: .server, access: .nothing,
                form: "[event [event ...]]",
                summary: "always returns 0: latency events are not recorded"
            ) { session, _ in session.reply { $0.integer(0) } },
            CommandDefinition(
                name: "latency|doctor", arity: 2, group: .server, access: .nothing,
                summary: "return advice on diagnosing latency"
            ) { session, _ in
                session.reply {
                    $0.bulk(
                        "SLOWLOG GET lists slow commands, the router's log has their timings, and kvctl doctor checks the cluster.\n"
                    )
                }
            },
        ]
}

extension ClientSession {
    /// Tells the log of the command of a slot, which took long, and keeps it for SLOWLOG.
    func noteSlow(
        _ operation: OperationClass, _ result: CommandResult, _ serial: UInt32,
        about subject: SlowLog.Subject?
    ) {
        let slot = replies[serial]
        let map = router.core.map
        let id = CommandID(rawValue: slot.kind)
        var entry = SlowLog.Entry(
            endedAt: router.host.wallClock / 1_000_000, took: router.now - slot.opened,
            command: id.definition.canonicalName, operation: operation,
            result: result, bytes: slot.answeredBytes, address: address.description,
            clientName: Bytes(profile.shortName), user: userName)
        let slow = router.core.slowOperation(of: Destination(client, serial, 0))
        let table = map.tables[slow?.table ?? slot.table]?.name ?? ""
        entry.table = table == Table.ofNames ? "" : table
        // Behind the two bytes of its virtual range.
        entry.key = Bytes(router.answeredKey.dropFirst(2).prefix(RequestRouter.keyBytesMax))
        if let slow {
            entry.key = slow.key
            entry.stays = slow.stays.map {
                SlowLog.Entry.Stay(
                    node: $0.node == .none ? "" : map.nodes[$0.node]?.name ?? "\($0.node)",
                    took: $0.took, reason: $0.reason)
            }
        }
        if let subject {
            entry.key = Bytes((subject.key ?? []).prefix(RequestRouter.keyBytesMax))
            entry.script = String(decoding: subject.scriptDigest ?? [], as: UTF8.self)
        }
        if let (node, submitted) = router.answering {
            entry.node = map.nodes[node]?.name ?? "\(node)"
            entry.queued = submitted - slot.opened
            entry.upstream = router.now - submitted
        }
        if router.receivesCosts, map.tables[slot.table]?.quorum == nil {
            // The shards of a scan execute in parallel.
            entry.executed = min(.microseconds(UInt64(slot.executedMicros)), entry.took)
        }
        if router.settings.redactsKeys, !entry.key.isEmpty { entry.key = Bytes("(redacted)".utf8) }
        router.statistics.countSlow(operation)
        router.slowLog.add(entry)
        router.host.log(.slowRequest(entry))
    }

    fileprivate func tellSlowest(_ command: ParsedCommand) {
        guard command.count <= 3 else { return refuseArity("slowlog|get") }
        var count = 10
        if command.count == 3 {
            guard let wanted = command.integer(2), wanted >= -1 else {
                return reply(
                    DatabaseError(
                        .invalidRequest, "count should be greater than or equal to -1"))
            }
            count = wanted < 0 ? .max : Int(wanted)
        }
        let entries = router.slowLog.entries.suffix(count).reversed()
        reply { writer in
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

    fileprivate func tellDurations(_ command: ParsedCommand) {
        let wanted = (2..<command.count).map { command.text($0).lowercased() }
        let histograms = OperationClass.allCases
            .filter { wanted.isEmpty || wanted.contains($0.name) }
            .map { (name: $0.name, latencies: router.latencies(of: $0)) }
            .filter { $0.latencies.count > 0 }
        reply { writer in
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
