import KVBase
import QuorumCore
import RESP
import RedisCommands
import ShardCore

extension CommandTable {
    static let topologyCommands: [CommandDefinition] =
        [
            CommandDefinition(
                name: "role", arity: 1, group: .server, access: .nothing,
                summary: "return the Redis replication role: always master, with no replicas listed"
            ) { session, _ in
                session.pipeline.reply { writer in
                    writer.array(count: 3)
                    writer.bulk("master")
                    writer.integer(0)
                    writer.array(count: 0)
                }
            },
            CommandDefinition(
                name: "wait", arity: 3, group: .generic, access: .nothing, isBarrier: true,
                syntax: "replicas milliseconds",
                summary: "return the minimum number of other replicas that have all earlier writes"
            ) { session, command in
                guard session.topologyCommands.checkWait(command) else { return }
                let count = session.topologyCommands.replicasBeyondOne
                session.pipeline.reply { $0.integer(count) }
            },
            CommandDefinition(
                name: "waitaof", arity: 4, group: .generic, access: .nothing, isBarrier: true,
                syntax: "local replicas milliseconds",
                summary:
                    "like WAIT, but for durable writes; returns the number of local and of replica copies on disk"
            ) { session, command in
                guard session.topologyCommands.checkWait(command) else { return }
                let count = session.topologyCommands.replicasBeyondOne
                session.pipeline.reply { writer in
                    writer.array(count: 2)
                    writer.integer(1)
                    writer.integer(count)
                }
            },
        ]
        + [
            ("cluster", -2, "subcommand"), ("readonly", 1, ""), ("readwrite", 1, ""),
            ("asking", 1, ""),
        ].map { name, arity, syntax in
            CommandDefinition(
                name: name, arity: arity, group: .cluster, access: .nothing, syntax: syntax,
                summary:
                    "not supported: this is not a Redis Cluster; connect as to a standalone server"
            ) { session, _ in
                session.pipeline.reply(
                    DatabaseError(
                        .invalidRequest, "This instance has cluster support disabled"))
            }
        }
        + container("module", .server, "extensions") + [
            CommandDefinition(
                name: "module|list", arity: 2, group: .server, access: .nothing, summary: "none"
            ) {
                session, _ in
                session.pipeline.reply { $0.array(count: 0) }
            }
        ]
}

/// Runs ROLE, WAIT and the commands by which clients detect a replica or a cluster. A router presents itself as a
/// standalone server.
struct TopologyCommands {
    let router: Router
    let pipeline: Pipeline
    let responses: ResponseHandler

    /// The reply to WAIT: the number of replicas, besides the first, that are certain to have every acknowledged write.
    /// It is the minimum over all tables, and 0 once this connection has had a write that only the leader acknowledged.
    fileprivate var replicasBeyondOne: Int64 {
        guard !responses.hasUnconfirmedWrite else { return 0 }
        let counts = router.core.map.activeTables.lazy.map(\.table).map { table in
            table.quorum.map { $0.writes - 1 } ?? Int(table.replicas) / 2
        }
        return Int64(counts.min() ?? 0)
    }

    /// Validates the arguments of WAIT or WAITAOF. Returns false after an error reply.
    fileprivate func checkWait(_ command: ParsedCommand) -> Bool {
        let isNumber = (1..<command.count).allSatisfy { (command.integer($0) ?? -1) >= 0 }
        if !isNumber {
            pipeline.reply(
                DatabaseError(.invalidRequest, "value is not an integer or out of range"))
        }
        return isNumber
    }
}

extension ClientSession {
    fileprivate var topologyCommands: TopologyCommands {
        TopologyCommands(router: router, pipeline: pipeline, responses: responses)
    }
}
