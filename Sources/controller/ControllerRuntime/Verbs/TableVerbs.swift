import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import QuorumCore
import ShardCore

/// Handles the verbs of `kvctl table`.
struct TableVerbs {
    let context: AdminContext

    func listTables(_ call: APICall<API.ListTables>) throws(DatabaseError) {
        let views = try context.views()
        if let name = call.request.name { _ = try views.findTable(name) }
        call.succeed(try views.list(call.request))
    }

    func describeTable(_ call: APICall<API.DescribeTable>) throws(DatabaseError) {
        let views = try context.views()
        let table = try views.findTable(call.request.name)
        guard var view = views.tables().first(where: { $0.id == table.id.rawValue }) else {
            throw DatabaseError(.tableNotFound, "there is no table named \(table.name)")
        }
        view.shards = .list(views.shards(of: table))
        view.colocation?.tables = views.controller.tables.colocated.members(with: table.id).prefix(
            100
        ).map(\.name)
        let mismatched = views.controller.records.mismatchedShardCount(of: table)
        view.mismatchedShards = mismatched == 0 ? nil : mismatched
        call.succeed(view)
    }

    func createTable(_ call: APICall<API.CreateTable>) throws(DatabaseError) {
        let name = call.request.name
        context.requests.submit(try creation(name, call.request), call.context, created: name)
    }

    func dropTable(_ call: APICall<API.DropTable>) throws(DatabaseError) {
        context.requests.submit(.drop(name: call.request.name), call.context, created: nil)
    }

    func verifyTables(_ call: APICall<API.VerifyTables>) throws(DatabaseError) {
        context.submit(.verifyTables(call.request.table), call)
    }

    func colocateTables(_ call: APICall<API.ColocateTables>) throws(DatabaseError) {
        context.submit(.colocation(.declare(call.request.names)), call)
    }

    func releaseTables(_ call: APICall<API.ReleaseTables>) throws(DatabaseError) {
        context.submit(.colocation(.release(call.request.names)), call)
    }

    func setTable(_ call: APICall<API.SetTable>) throws(DatabaseError) {
        let wanted = call.request.transactions
        guard let scope = TransactionScope.allCases.first(where: { $0.description == wanted })
        else {
            throw DatabaseError(.invalidRequest, "the argument transactions must be block or shard")
        }
        context.submit(.colocation(.setScope(call.request.name, scope)), call)
    }

    private func creation(
        _ name: String, _ arguments: API.CreateTable
    ) throws(DatabaseError) -> TableRequest {
        let partitioning: Partitioning
        switch (arguments.partitioning ?? "RANGE").uppercased() {
        case "RANGE": partitioning = .range
        case let kind where kind == "HASH" || kind == "SLOT":
            let count = arguments.virtualRanges ?? Int(Partitioning.virtualRangesDefault)
            guard let ranges = UInt16(exactly: count) else {
                throw DatabaseError(
                    .invalidRequest, "virtualRanges must be from 2 to 4096, not \(count)")
            }
            partitioning = .hash(virtualRanges: ranges, by: kind == "SLOT" ? .slot : .key)
        case let other:
            throw DatabaseError(.invalidRequest, "partitioning must be RANGE or HASH, not \(other)")
        }
        let engine = try EngineKind(argument: arguments.engine ?? "LSM")
        var replicas: UInt8?
        if let wanted = arguments.replicas {
            guard 1...5 ~= wanted else {
                throw DatabaseError(.invalidRequest, "replicas must be from 1 to 5, not \(wanted)")
            }
            replicas = UInt8(wanted)
        }
        let acksName = arguments.acks ?? WriteAcks.majority.description
        guard let acks = WriteAcks(name: acksName) else {
            throw DatabaseError(
                .invalidRequest, "acks must be leader, majority or all, not \(acksName)")
        }
        var splits: [Bytes] = []
        for text in arguments.splits ?? [] {
            guard let key = KeyText.key(text) else {
                throw DatabaseError(
                    .invalidRequest, "split \(text): a backslash must be followed by xNN")
            }
            splits.append(key)
        }
        return .create(
            name: name, partitioning: partitioning, engine: engine, replicas: replicas,
            splitPoints: splits, ifMissing: arguments.ifMissing ?? false, acks: acks,
            quorum: try quorum(arguments))
    }

    /// The options of a quorum table; nil for other tables.
    private func quorum(_ arguments: API.CreateTable) throws(DatabaseError) -> QuorumTableOptions? {
        switch arguments.consistency ?? "leader" {
        case "leader": return nil
        case "quorum": break
        case let other:
            throw DatabaseError(
                .invalidRequest, "consistency must be leader or quorum, not \(other)")
        }
        let conflicts: Conflicts
        switch arguments.conflicts ?? "last" {
        case "last": conflicts = .last
        case "keep": conflicts = .keep
        case let other:
            throw DatabaseError(.invalidRequest, "conflicts must be last or keep, not \(other)")
        }
        return QuorumTableOptions(
            writes: arguments.write, reads: arguments.read, conflicts: conflicts,
            isSloppy: arguments.sloppy ?? false, isWeak: arguments.weak ?? false)
    }
}

extension EngineKind {
    /// Parses the argument `engine` of a call, in either case.
    init(argument: String) throws(DatabaseError) {
        let name = argument.uppercased()
        guard let engine = Self.allCases.first(where: { $0.description == name }) else {
            throw DatabaseError(.invalidRequest, "engine must be LSM or BTREE, not \(name)")
        }
        self = engine
    }
}
