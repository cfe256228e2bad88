import KVBase
import RESP
import RedisCommands
import ShardCore

extension CommandTable {
    static let settingsCommands: [CommandDefinition] =
        container("config", .server, "read the router's configuration") + [
            CommandDefinition(
                name: "config|get", arity: -3, group: .server, access: .nothing,
                syntax: "pattern [pattern ...]",
                summary: "return the settings whose names match a pattern"
            ) { $0.configCommands.listSettings($1) },
            CommandDefinition(
                name: "config|set", arity: -4, group: .server, access: .nothing,
                syntax: "name value [name value ...]",
                summary: "not supported: change settings in the configuration file or with flags"
            ) { session, _ in session.configCommands.refuseSettings() },
            CommandDefinition(
                name: "config|rewrite", arity: 2, group: .server, access: .nothing,
                summary: "not supported: the router never rewrites its configuration file"
            ) { session, _ in session.configCommands.refuseSettings() },
            CommandDefinition(
                name: "config|resetstat", arity: 2, group: .server, access: .nothing,
                summary: "not supported: statistics cannot be reset while the router is running"
            ) { session, _ in
                session.pipeline.reply(
                    DatabaseError(
                        .invalidRequest,
                        "CONFIG RESETSTAT is not supported: counters are not reset, because"
                            + " monitoring systems compute rates from them"))
            },
        ]
}

/// Runs CONFIG. CONFIG GET reports, under their Redis names, the settings that tools and client libraries ask for;
/// settings cannot be changed.
struct ConfigCommands {
    let router: Router
    let pipeline: Pipeline

    private static let settingPatternBytesMax = 16 << 10

    fileprivate func listSettings(_ command: ParsedCommand) {
        guard command.byteCount <= Self.settingPatternBytesMax else {
            return pipeline.reply(
                DatabaseError(
                    .tooLarge,
                    "CONFIG GET takes at most \(Self.settingPatternBytesMax >> 10) KiB of patterns")
            )
        }
        var patterns: [GlobPattern] = []
        for index in 2..<command.count {
            guard let pattern = pipeline.readPattern(Bytes(command.text(index).lowercased().utf8))
            else {
                return
            }
            patterns.append(pattern)
        }
        let found = settings.filter { entry in
            patterns.contains { $0.matches(Bytes(entry.name.utf8)) }
        }
        pipeline.reply { writer in
            writer.map(pairs: found.count)
            for entry in found {
                writer.bulk(entry.name)
                writer.bulk(entry.value)
            }
        }
    }

    private var settings: [(name: String, value: String)] {
        let slow = router.settings.slowRequest
        return [
            // Persistence is always on, whatever a program concludes from these words.
            ("save", ""), ("appendonly", "yes"), ("appendfsync", "always"),
            ("databases", String(DatabaseID.count)),
            ("maxmemory", "0"), ("maxmemory-policy", "noeviction"),
            ("maxclients", String(router.settings.clientsMax)),
            ("proto-max-bulk-len", String(Limits.valueBytesMax)),
            // Idle connections are never closed.
            ("timeout", "0"), ("port", String(router.host.localAddress.port)),
            ("cluster-enabled", "no"), ("replica-read-only", "yes"), ("slave-read-only", "yes"),
            ("io-threads", "1"), ("notify-keyspace-events", ""),
            ("latency-monitor-threshold", "0"),
            // In microseconds; -1 for none.
            ("slowlog-log-slower-than", slow > .zero ? String(slow.count / 1_000) : "-1"),
            ("slowlog-max-len", String(SlowLog.entriesMax)),
        ]
    }

    fileprivate func refuseSettings() {
        pipeline.reply {
            $0.error(
                "ERR",
                "only CONFIG GET is supported; settings come from the configuration file and flags")
        }
    }
}

extension ClientSession {
    fileprivate var configCommands: ConfigCommands {
        ConfigCommands(router: router, pipeline: pipeline)
    }
}
