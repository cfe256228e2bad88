import KVBase
import QuorumCore
import RESP
import RedisCommands
import SecurityCore
import ShardCore

extension CommandTable {
    static let tableCommands: [CommandDefinition] = [
        .init(
            name: "kv.create", arity: -2, group: .rangekeeper,
            access: .names(.create),
            keyPosition: 1, isBarrier: true,
            syntax:
                "table [PARTITION RANGE|HASH] [ENGINE LSM|BTREE] [REPLICAS n] [VRANGES n] "
                + "[ACKS LEADER|MAJORITY|ALL] [CONSISTENCY LEADER|QUORUM] [WRITE w] [READ r] "
                + "[CONFLICTS LAST|KEEP] [SLOPPY] [WEAK] [WITH table] [SPLIT key [key ...]] [IFMISSING]",
            summary: "create a table", traits: CommandTraits(operationClass: .table)
        ) { $0.tableCommands.create($1) },
        .init(
            name: "kv.drop", arity: 2, group: .rangekeeper, access: .names(.drop),
            keyPosition: 1, isBarrier: true, syntax: "table",
            summary: "drop a table with all its records",
            traits: CommandTraits(operationClass: .table)
        ) { $0.tableCommands.dropOne($1) },
        .init(
            name: "kv.describe", arity: 2, group: .rangekeeper,
            access: .names(.read), keyPosition: 1,
            syntax: "table",
            summary: "describe a table: partitioning, engine, replicas, shards, groups"
        ) { $0.tableCommands.describe($1) },
        .init(
            name: "kv.tables", arity: 1, group: .rangekeeper, access: .allNames,
            summary: "list the names of all tables"
        ) { $0.tableCommands.listTables($1) },
    ]
}

extension CommandID {
    fileprivate static let kvCreate = CommandTable.find("kv.create")!
    fileprivate static let kvDrop = CommandTable.find("kv.drop")!
}

/// Runs KV.CREATE, KV.DROP, KV.DESCRIBE and KV.TABLES.
final class TableCommands {
    private let router: Router
    private let connection: Connection
    private let keyspace: Keyspace
    private let pipeline: Pipeline
    private let controllerRequests: ControllerRequests
    private let tableWaiter: TableWaiter

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ pipeline: Pipeline,
        _ controllerRequests: ControllerRequests, _ tableWaiter: TableWaiter
    ) {
        router = pipeline.router
        (self.connection, self.keyspace, self.pipeline) = (connection, keyspace, pipeline)
        (self.controllerRequests, self.tableWaiter) = (controllerRequests, tableWaiter)
    }

    fileprivate func listTables(_ command: ParsedCommand) {
        guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
        let tables = keyspace.database.hasTables ? connection.readableTables : []
        pipeline.reply { writer in
            writer.array(count: tables.count)
            for table in tables { writer.bulk(table.name) }
        }
    }

    // MARK: Creating

    fileprivate func create(_ command: ParsedCommand) {
        guard keyspace.database.hasTables else { return pipeline.reply(.needsDatabaseZero) }
        guard Limits.isValidTableName(command[1]) else { return pipeline.reply(.invalidTableName) }
        var partition: String?
        var ranges: UInt16?
        var isRaftGroup = true
        var options = QuorumTableOptions()
        var engine = EngineKind.lsm
        var replicas: UInt8?
        var acks = WriteAcks.majority
        var hasAcks = false
        var splits: [Bytes] = []
        var partner: String?
        var ifMissing = false
        var position = 2
        func refuse(_ message: String) { pipeline.reply(DatabaseError(.invalidRequest, message)) }
        while position < command.count {
            if command.argument(position, is: "IFMISSING") {
                ifMissing = true
                position += 1
                continue
            }
            do throws(DatabaseError) {
                let taken = try options.read(command, at: position)
                position += taken
                if taken > 0 { continue }
            } catch {
                return pipeline.reply(error)
            }
            guard position + 1 < command.count else { return refuse("syntax error; see KV.HELP") }
            let value = position + 1
            if command.argument(position, is: "PARTITION") {
                partition = command.text(value).uppercased()
                guard partition == "HASH" || partition == "RANGE" else {
                    return refuse("PARTITION must be RANGE or HASH")
                }
            } else if command.argument(position, is: "CONSISTENCY") {
                isRaftGroup = command.argument(value, is: "LEADER")
                guard isRaftGroup || command.argument(value, is: "QUORUM") else {
                    return refuse("CONSISTENCY must be LEADER or QUORUM")
                }
            } else if command.argument(position, is: "ENGINE") {
                engine = command.argument(value, is: "BTREE") ? .btree : .lsm
                guard engine == .btree || command.argument(value, is: "LSM") else {
                    return refuse("ENGINE must be LSM or BTREE")
                }
            } else if command.argument(position, is: "REPLICAS") {
                guard let count = command.integer(value), [1, 3, 5].contains(count) else {
                    return refuse("REPLICAS must be 1, 3 or 5")
                }
                replicas = UInt8(count)
            } else if command.argument(position, is: "ACKS") {
                guard let given = WriteAcks(name: command.text(value)) else {
                    return refuse("ACKS must be LEADER, MAJORITY or ALL")
                }
                acks = given
                hasAcks = true
            } else if command.argument(position, is: "WITH") {
                if let denial = connection.denial(of: .write, on: command[value]) {
                    return pipeline.refuse(denial)
                }
                guard Limits.isValidTableName(command[value]),
                    !ClusterMap.isOfSystem(command[value])
                else { return pipeline.reply(Self.noSuchTable) }
                guard router.formatVersion >= .colocationUse else {
                    return refuse("WITH needs a finalized upgrade: kvctl upgrade finalize")
                }
                partner = command.text(value)
            } else if command.argument(position, is: "VRANGES") {
                let bounds = Partitioning.virtualRangeBounds
                guard let count = command.integer(value).flatMap({ UInt16(exactly: $0) }),
                    bounds.contains(count)
                else {
                    return refuse(
                        "VRANGES must be from \(bounds.lowerBound) to \(bounds.upperBound)")
                }
                ranges = count
            } else if command.argument(position, is: "SPLIT") {
                // All that follows is split keys, except a last word IFMISSING.
                position += 1
                while position < command.count {
                    if position == command.count - 1, command.argument(position, is: "IFMISSING") {
                        ifMissing = true
                    } else {
                        splits.append(command.bytes(position))
                    }
                    position += 1
                }
                continue
            } else {
                return refuse("unknown option '\(command.text(position).prefix(64))'; see KV.HELP")
            }
            position += 2
        }
        let isHash = partition.map { $0 == "HASH" } ?? !isRaftGroup
        guard isRaftGroup || isHash else {
            return refuse("CONSISTENCY QUORUM requires PARTITION HASH")
        }
        guard isRaftGroup || !hasAcks else {
            return refuse(
                "ACKS requires CONSISTENCY LEADER; for a quorum table, set the number of acknowledgements with WRITE"
            )
        }
        guard isRaftGroup || partner == nil else {
            return refuse("WITH requires CONSISTENCY LEADER")
        }
        guard !isRaftGroup || options == QuorumTableOptions() else {
            return refuse("WRITE, READ, CONFLICTS, SLOPPY and WEAK require CONSISTENCY QUORUM")
        }
        guard isHash || ranges == nil else { return refuse("VRANGES requires PARTITION HASH") }
        guard !isHash || splits.isEmpty else { return refuse("SPLIT requires PARTITION RANGE") }
        if !isRaftGroup, let replicas {
            do throws(DatabaseError) {
                _ = try options.policy(copies: Int(replicas))
            } catch {
                return pipeline.reply(error)
            }
        }
        splits.sort { compareBytes($0, $1) < 0 }
        guard splits.first?.isEmpty != true,
            zip(splits, splits.dropFirst()).allSatisfy({ $0 != $1 })
        else { return refuse("split keys must be distinct and not empty") }
        func refuseSize(_ message: String) { pipeline.reply(DatabaseError(.tooLarge, message)) }
        guard splits.count < Limits.initialShardsMax else {
            return refuseSize(
                "too many split keys: \(splits.count) given, but a table starts with at most"
                    + " \(Limits.initialShardsMax) shards"
            )
        }
        guard splits.allSatisfy({ $0.count <= Limits.keyBytesMax }) else {
            return refuseSize("key too large: at most \(Limits.keyBytesMax) bytes are allowed")
        }
        let splitBytes = splits.reduce(0) { $0 + $1.count }
        guard splitBytes <= Limits.splitBytesMax else {
            return refuseSize(
                "the split keys total \(splitBytes) bytes; at most \(Limits.splitBytesMax) are allowed"
            )
        }
        let partitioning: Partitioning =
            isHash ? .hash(virtualRanges: ranges ?? Partitioning.virtualRangesDefault) : .range
        ask(
            command, .kvCreate,
            .create(
                name: command.text(1), partitioning: partitioning, engine: engine,
                replicas: replicas, splitPoints: splits, ifMissing: ifMissing, acks: acks,
                quorum: isRaftGroup ? nil : options, partner: partner)
        ) { [unowned self] slot, error in
            pipeline.complete(slot, as: .table, error.map(pipeline.failure(ofCreation:)))
        }
    }

    private static let noSuchTable = DatabaseError(.tableNotFound, "no such table")

    // MARK: Dropping

    fileprivate func dropOne(_ command: ParsedCommand) {
        guard keyspace.database.hasTables else { return pipeline.reply(.needsDatabaseZero) }
        guard !ClusterMap.isOfSystem(command[1]) else { return pipeline.reply(Self.noSuchTable) }
        ask(command, .kvDrop, .drop(name: command.text(1))) { [unowned self] slot, error in
            pipeline.complete(slot, as: .table, error.map(pipeline.failure(ofRequest:)))
        }
    }

    /// Sends a table request to the controller on behalf of `command`. `completion` gets the command's reply slot and
    /// the error, if any, and must finish that slot; the connection runs nothing else until then. If controllers have
    /// already timed out, replies with an error instead.
    private func ask(
        _ command: ParsedCommand, _ id: CommandID, _ request: TableRequest,
        _ completion: @escaping (_ slot: UInt32, DatabaseError?) -> Void
    ) {
        if let late = pipeline.controllerTimeoutError { return pipeline.reply(late) }
        pipeline.postpone(command, .working)
        let slot = pipeline.openSlot(id)
        controllerRequests.send(
            request, needing: id.spec.permissions(onName: 0), for: pipeline.destination(slot, 0)
        ) { completion(slot, $0) }
    }

    // MARK: Looking

    fileprivate func describe(_ command: ParsedCommand) {
        if let named = keyspace.clientTable(named: command[1]) {
            return pipeline.reply { $0.describe(named) }
        }
        guard pipeline.isMapConfirmed else { return tableWaiter.confirmMap(command) }
        pipeline.reply(Self.noSuchTable)
    }
}

extension RESPWriter {
    /// Writes the reply to KV.DESCRIBE for the table `named`.
    fileprivate mutating func describe(_ named: ClusterMap.NamedTable) {
        var groups: [GroupID] = []
        named.index.forEachLocation { groups.append($0.group) }
        groups.sort()
        var distinct: [GroupID] = []
        for group in groups where distinct.last != group { distinct.append(group) }
        let table = named.table
        let wasSwapped = table.renamedAt != 0
        map(
            pairs: (wasSwapped ? 9 : 8) + (table.quorum == nil ? 1 : QuorumPolicy.pairCount))
        bulk("name")
        bulk(table.name)
        bulk("id")
        integer(Int64(table.id.rawValue))
        bulk("partition")
        bulk(table.partitioning.description)
        bulk("vranges")
        if case .hash(let count, _) = table.partitioning {
            integer(Int64(count))
        } else {
            null()
        }
        bulk("engine")
        bulk(table.engine.description)
        bulk("replicas")
        integer(Int64(table.replicas))
        bulk("shards")
        integer(Int64(named.index.count))
        bulk("groups")
        array(count: distinct.count)
        for group in distinct { integer(Int64(group.rawValue)) }
        if let quorum = table.quorum {
            pairs(of: quorum)
        } else {
            bulk("acks")
            bulk(table.acks.description)
        }
        if wasSwapped {
            bulk("swapped-at")
            integer(Int64(clamping: table.renamedAt))
        }
    }
}

extension QuorumTableOptions {
    /// Parses the quorum option of KV.CREATE at `position` into these options. Returns the number of arguments
    /// consumed, including the option's name, or 0 if it is not a quorum option.
    fileprivate mutating func read(_ command: ParsedCommand, at position: Int) throws(DatabaseError)
        -> Int
    {
        if command.argument(position, is: "SLOPPY") {
            isSloppy = true
            return 1
        }
        if command.argument(position, is: "WEAK") {
            isWeak = true
            return 1
        }
        guard position + 1 < command.count else { return 0 }
        func count(_ name: String) throws(DatabaseError) -> Int {
            guard let count = command.integer(position + 1), count > 0 else {
                throw DatabaseError(.invalidRequest, "\(name) must be a number of replicas")
            }
            return Int(clamping: count)
        }
        if command.argument(position, is: "WRITE") {
            writes = try count("WRITE")
        } else if command.argument(position, is: "READ") {
            reads = try count("READ")
        } else if command.argument(position, is: "CONFLICTS") {
            conflicts = command.argument(position + 1, is: "KEEP") ? .keep : .last
            guard conflicts == .keep || command.argument(position + 1, is: "LAST") else {
                throw DatabaseError(.invalidRequest, "CONFLICTS must be LAST or KEEP")
            }
        } else {
            return 0
        }
        return 2
    }
}

extension QuorumPolicy {
    fileprivate static let pairCount = 6
}

extension RESPWriter {
    /// Writes the properties of a quorum table for KV.DESCRIBE, which are `QuorumPolicy.pairCount` pairs.
    fileprivate mutating func pairs(of policy: QuorumPolicy) {
        bulk("consistency")
        bulk("QUORUM")
        bulk("write")
        integer(Int64(policy.writes))
        bulk("read")
        integer(Int64(policy.reads))
        bulk("conflicts")
        bulk(policy.conflicts == .keep ? "KEEP" : "LAST")
        bulk("sloppy")
        integer(policy.isSloppy ? 1 : 0)
        bulk("weak")
        integer(policy.isWeak ? 1 : 0)
    }
}
