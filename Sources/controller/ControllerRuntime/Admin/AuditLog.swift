import AdminAPI
import ClusterReports
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import MetadataStore
import SecurityCore
import ShardCore
import WireProtocol

/// Writes the audit log: it records every request that may change something before the request runs, and later its
/// response. The entries are stored in the metadata, through the controller core.
final class AuditLog {
    /// Identifies a pending request. A connection may use one token for one request at a time.
    private struct Key: Hashable {
        let connection: ConnectionID
        let token: UInt32
    }

    private struct Request {
        let number: UInt64
        let caller: String
        let proven: String?
        let address: String
        let verb: String
    }

    private static let textBytesMax = 4_096

    private let core: CoreDriver
    /// The requests that have no response yet. Never iterate over it, since its order is not deterministic.
    private var open: [Key: Request] = [:]
    /// The responses to audited requests from this turn of the event loop, which `flush` has yet to store.
    private var finished: [(request: Request, isDone: Bool, text: String)] = []
    /// A cache of the audit log's commands for the event list, which open console pages request every few seconds.
    private var cache = AuditedCommands()
    private var failedLogins = FailedLogins()

    init(core: CoreDriver) { self.core = core }

    func standDown() {
        (open, finished, cache, failedLogins) = ([:], [], AuditedCommands(), FailedLogins())
    }

    // MARK: Writing

    func recordFailedLogin(of user: String, from address: SocketAddress, tool: String) {
        failedLogins.record(user: user, address: address, tool: tool)
    }

    /// Records an admin request in the audit log, and returns the number of its entry. Returns nil, and records
    /// nothing, if this controller is not active.
    func begin(_ call: AdminCall, arguments: [String: JSONValue]) -> UInt64? {
        begin(call.verb, arguments, call.token, of: call.caller)
    }

    /// Records a client's request to create, drop or convert a table, or to flush a database, which came through a
    /// router. Other table requests are not audited.
    func begin(
        _ request: TableRequest, for origin: RequestOrigin?, _ token: UInt32,
        of session: ControllerSession
    ) {
        let arguments: [String: JSONValue]
        let verb: String
        switch request {
        case .create(
            let name, let partitioning, let engine, let replicas, let splits, let isLax, let acks,
            let quorum, let partner):
            verb = "table.create"
            var create = API.CreateTable(name: name)
            if case .hash(let ranges, _) = partitioning {
                create.partitioning = partitioning.description
                create.virtualRanges = Int(ranges)
            }
            create.engine = engine == .btree ? "BTREE" : nil
            create.replicas = replicas.map(Int.init)
            create.splits = splits.isEmpty ? nil : Self.shown(splits)
            create.ifMissing = isLax ? true : nil
            create.acks = acks == .majority ? nil : acks.description
            if let quorum {
                create.consistency = "quorum"
                create.write = quorum.writes
                create.read = quorum.reads
                create.conflicts = "\(quorum.conflicts)"
                create.sloppy = quorum.isSloppy
                create.weak = quorum.isWeak
            }
            var audited = create.auditedArguments
            audited["with"] = partner.map(JSONValue.string)
            arguments = audited
        case .drop(let name): (verb, arguments) = ("table.drop", ["name": .string(name)])
        case .grow(let name): (verb, arguments) = ("table.grow", ["name": .string(name)])
        case .flush(let database):
            (verb, arguments) = ("database.flush", ["name": .string(database.tableName)])
        case .confirmMap, .number: return
        }
        _ = begin(verb, arguments, token, of: session, for: origin)
    }

    private func begin(
        _ verb: String, _ arguments: [String: JSONValue], _ token: UInt32,
        of caller: any AdminCaller, for origin: RequestOrigin? = nil
    ) -> UInt64? {
        guard let request = append(verb, arguments, of: caller, for: origin) else { return nil }
        open[.init(connection: caller.id, token: token)] = request
        return request.number
    }

    private func append(
        _ verb: String, _ arguments: [String: JSONValue], of caller: any AdminCaller,
        for origin: RequestOrigin? = nil
    ) -> Request? {
        guard core.isActive, let controller = core.controller else { return nil }
        // Only a router can name the Redis client; callers must not supply it as arguments.
        var shown = arguments.filter {
            !["secret", "clientUser", "clientAddress"].contains($0.key)
        }
        if let user = origin?.user { shown["clientUser"] = .string(user) }
        if let address = origin?.address { shown["clientAddress"] = .string(address) }
        let text = JSONValue.object(shown).encoded(pretty: false)
        let request = Request(
            number: controller.auditHead.next,
            caller: Self.cut(caller.name, 128), proven: caller.principal.auditName,
            address: caller.address.description, verb: Self.cut(verb, 128))
        append(request, .requested(arguments: Self.cut(text, Self.textBytesMax)))
        return request
    }

    func recordCertificate(
        of identity: Identity, _ arguments: [String: JSONValue], on caller: any AdminCaller
    ) {
        guard let request = append("certs.issue", arguments, of: caller) else { return }
        finished.append((request, true, "\(identity) has a certificate"))
    }

    func recordLogin(of identity: Identity, on caller: any AdminCaller) {
        let arguments = ["name": JSONValue.string(identity.name)]
        guard let request = append("console.login", arguments, of: caller) else { return }
        finished.append((request, true, "\(identity) has logged in"))
    }

    /// Adds a summary of failed logins, if one is due.
    func summarizeFailedLogins() {
        guard core.isActive, let number = core.controller?.auditHead.next,
            let report = failedLogins.popReport(now: core.loop.now)
        else { return }
        let arguments = ["name": report.user]
        let request = Request(
            number: number, caller: report.tool, proven: nil, address: report.address.description,
            verb: "login.failed")
        append(
            request,
            .requested(arguments: String(decoding: AdminJSON.encode(arguments), as: UTF8.self)))
        finished.append(
            (request, false, "failed logins since the previous summary: \(report.count)"))
    }

    /// Records the response to an audited request. `flush` stores it later, because the core may be in mid-step.
    func finish(
        _ error: DatabaseError?, _ token: UInt32, of connection: ConnectionID,
        done text: String = ""
    ) {
        guard
            let request = open.removeValue(forKey: .init(connection: connection, token: token))
        else { return }
        let text =
            error.map { $0.code == .refused ? $0.message : "\($0.code): \($0.message)" } ?? text
        finished.append((request, error == nil, Self.cut(text, Self.textBytesMax)))
    }

    /// Returns the audit details of a request that has no response yet, or nil if there is no such request. A metadata
    /// migration uses them to record the response in the new backend.
    func openRequest(_ token: UInt32, of connection: ConnectionID) -> MigrationMarker.Request? {
        open[.init(connection: connection, token: token)].map {
            MigrationMarker.Request(
                number: $0.number, caller: $0.caller, proven: $0.proven, address: $0.address,
                verb: $0.verb)
        }
    }

    /// Queues an audit entry that answers `request`, which started a metadata migration, with the migration's error.
    func recordFailure(_ error: DatabaseError, of request: MigrationMarker.Request) {
        let known = Request(
            number: request.number, caller: request.caller, proven: request.proven,
            address: request.address, verb: request.verb)
        finished.append((known, false, Self.cut(error.message, Self.textBytesMax)))
    }

    func finish(
        _ result: Result<OperationID, DatabaseError>, _ token: UInt32, of connection: ConnectionID
    ) {
        switch result {
        case .success(OperationID.none): finish(nil, token, of: connection)
        case .success(let id): finish(nil, token, of: connection, done: "operation \(id)")
        case .failure(let error): finish(error, token, of: connection)
        }
    }

    /// Appends the responses that were recorded in this turn of the event loop to the audit log.
    func flush() {
        guard !finished.isEmpty else { return }
        let due = finished
        finished.removeAll()
        for (request, isDone, text) in due {
            append(request, .answered(request: request.number, isDone: isDone, text: text))
        }
    }

    private func append(_ request: Request, _ event: AuditEntry.Event) {
        guard let controller = core.controller, controller.isActive else { return }
        core.step(
            .audit(
                AuditEntry(
                    after: controller.auditHead,
                    at: EventLoop.wallClockMillis(), caller: request.caller,
                    proven: request.proven, address: request.address, verb: request.verb,
                    event: event,
                    hash: SHA256.digest)))
    }

    /// Returns the first keys as text, as many as fit in one audit entry.
    private static func shown(_ keys: [Bytes]) -> [String] {
        var remaining = textBytesMax
        return keys.prefix { key in
            defer { remaining -= key.count + 1 }
            return remaining > 0
        }.map { KeyText.text($0.prefix(textBytesMax)) }
    }

    private static func cut(_ text: String, _ bytesMax: Int) -> String {
        text.utf8.count <= bytesMax
            ? text : String(decoding: text.utf8.prefix(bytesMax), as: UTF8.self) + "…"
    }

    // MARK: Reading

    /// Reads the audit log from the metadata store, including all entries submitted so far, and passes its records and
    /// head to `body`. Fails the call instead if this controller is not active or the store does not answer.
    func read(_ call: AdminCall, _ body: @escaping ([MetadataRecord], AuditHead) -> Void) {
        guard let store = core.backend.metadata else { return call.fail(core.notActiveError) }
        store.range(prefix: AuditEntry.storePrefix) { [unowned self] in
            guard let head = core.controller?.auditHead else {
                return call.fail(core.notActiveError)
            }
            guard case .success(let snapshot) = $0 else {
                return call.fail(DatabaseError(.unavailable, "the metadata store does not answer"))
            }
            body(snapshot.records, head)
        }
    }

    /// Calls `body` with the audited commands. It reads the store only if the log has grown since the last call.
    func commands(_ call: AdminCall, _ body: @escaping ([AuditedCommandView]) -> Void) {
        guard cache.next != core.controller?.auditHead.next else { return body(cache.all) }
        read(call) { [unowned self] records, head in
            cache.follow(records, head: head)
            body(cache.all)
        }
    }
}
