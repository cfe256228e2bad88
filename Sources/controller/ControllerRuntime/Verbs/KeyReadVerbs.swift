import AdminAPI
import BackupCore
import ControllerCore
import DataBackup
import EventLoop
import KVBase
import RPC
import SecurityCore
import ShardCore
import Trust

/// Handles `keys.read` and `keys.page`, by which kvctl reads Redis keys from the data backup.
struct KeyReadVerbs {
    let context: AdminContext
    let backups: BackupServices
    let watermarks: Watermarks
    let sessions: SessionTable
    let keyring: Keyring

    func openKeyRead(_ call: APICall<API.OpenKeyRead>) throws(DatabaseError) {
        let backup = try backups.requireData()
        let controller = try context.controller()
        let rules = try keyRules(of: call.caller)
        guard let database = DatabaseID(call.request.database ?? 0) else {
            throw DatabaseError(
                .invalidRequest, "database must be from 0 to \(DatabaseID.count - 1)")
        }
        let permissions = rules.map { CompiledPermissions($0, in: .database(database.number)) }
        let liveTables = controller.tables.elements.filter { $0.state == .active }
        let (recoveryPoint, deletion) = try RecoveryPointParser(now: context.core.clock.time)
            .recoveryPoint(
                call.request.at, live: liveTables.first { $0.database == database }?.id)
        let query = ArchivedKeys.Query(
            database: database,
            pattern: try GlobPattern(validating: Bytes(call.request.pattern.utf8)),
            recoveryPoint: recoveryPoint,
            deletion: deletion,
            clock: deletion == nil && Sequencer(call.request.at) == nil ? context.core.clock : nil,
            cluster: controller.cluster,
            liveTables: liveTables,
            includesStreamCounters: call.request.streamCounters == true)
        let begin = try backup.keyReads.open(
            query, in: backup.destination.archive(of: controller.cluster), for: call.caller.id
        ) { permissions?.cover(.read, on: $0) ?? true }
        // Makes idle groups upload a watermark beyond the recovery point.
        watermarks.request(repeatedly: deletion != nil)
        if deletion == nil {
            begin([:])
        } else {
            watermarks.awaitCommitPositions(
                forTable: database.tableName, since: context.core.loop.now, begin)
        }
        let point = deletion.map { "before the last \($0.kind.rawValue) up to" } ?? "as of"
        context.audit.finish(
            nil, call.token, of: call.caller.id, done: "keys \(point) \(recoveryPoint.utc)")
        call.succeed(
            KeyReadView(
                moment: deletion == nil ? "\(recoveryPoint)" : call.request.at,
                isRestricted: permissions?.everywhere.contains(.read) == false)
        )
    }

    func nextKeyPage(_ call: APICall<API.NextKeyPage>) throws(DatabaseError) {
        let rules = try keyRules(of: call.caller)
        call.succeed(
            try backups.requireData().keyReads.popPage(for: call.caller.id) { database in
                let permissions = rules.map {
                    CompiledPermissions($0, in: .database(database.number))
                }
                return { permissions?.cover(.read, on: $0) ?? true }
            })
    }

    /// Returns the caller's access rules for keys, or nil if it is unrestricted. No role grants access to records, so a
    /// user's own rules apply; anonymous callers get the rules of the user `default`, if it exists. Throws for HTTP
    /// callers and daemons.
    private func keyRules(of caller: any AdminCaller) throws(DatabaseError) -> [AccessRule]? {
        guard sessions[caller.id] != nil, case .peer(let peer) = caller.principal else {
            throw DatabaseError(.refused, "keys cannot be read over HTTP; use kvctl keys")
        }
        switch peer {
        case .anonymous:
            return keyring.state.user(named: User.defaultName).map { $0.isEnabled ? $0.rules : [] }
        case .member(let identity) where identity.kind == .user:
            return keyring.state.user(named: identity.name)?.rules ?? []
        case .member, .joiner:
            throw DatabaseError(.refused, "only a user can read keys; log in with kvctl user login")
        }
    }
}
