// The audit log: every request that may change something, before it is carried out, and its answer.

import AdminAPI
import ClusterReports
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import MetadataStore
import RPC
import SecurityCore
import ShardCore
import WireProtocol

/// Requests in the audit log whose answers are still to come, and what was read of it.
struct AuditState {
    /// A connection may use one token for one request at a time.
    struct Key: Hashable {
        let connection: ConnectionID
        let token: UInt32
    }

    struct Request {
        let number: UInt64
        let caller: String
        let proven: String?
        let address: String
        let verb: String
    }

    /// For look-up only.
    var open: [Key: Request] = [:]
    /// Answered in this turn of the loop, not stored yet.
    var answered: [(request: Request, isDone: Bool, text: String)] = []
    /// What was read of the log for the story, which open pages of the console ask for every few seconds.
    var read = AuditedCommands()
    var failedLogins = FailedLogins()
}

extension ControllerServer {
    private static let textBytesMax = 4_096

    /// Records an admin request, and returns the number of its entry.
    func audit(_ call: AdminCall, arguments: [String: JSONValue]) -> UInt64? {
        audit(call.verb, arguments, call.token, of: call.caller)
    }

    /// Notes a client's request that came through a router.
    func audit(
        _ request: TableRequest, for origin: RequestOrigin?, _ token: UInt32,
        of session: ControllerSession
    ) {
        let arguments: [String: JSONValue]
        let verb: String
        switch request {
        case .create(
            let name, let partitioning, let engine, let replicas, let splits, let isLax, let acks,
            let quorum):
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
            arguments = create.auditedArguments
        case .drop(let name): (verb, arguments) = ("table.drop", ["name": .string(name)])
        case .grow(let name): (verb, arguments) = ("table.grow", ["name": .string(name)])
        case .flush(let database):
            (verb, arguments) = ("database.flush", ["name": .string(database.tableName)])
        case .confirmMap, .number: return
        }
        _ = audit(verb, arguments, token, of: session, for: origin)
    }

    private func audit(
        _ verb: String, _ arguments: [String: JSONValue], _ token: UInt32,
        of caller: any AdminCaller, for origin: RequestOrigin? = nil
    ) -> UInt64? {
        guard let request = note(verb, arguments, of: caller, for: origin) else { return nil }
        auditBook.open[.init(connection: caller.id, token: token)] = request
        return request.number
    }

    private func note(
        _ verb: String, _ arguments: [String: JSONValue], of caller: any AdminCaller,
        for origin: RequestOrigin? = nil
    ) -> AuditState.Request? {
        guard isActing, let controller else { return nil }
        // Only a router can name the Redis client; callers must not supply it as arguments.
        var shown = arguments.filter {
            !["secret", "clientUser", "clientAddress"].contains($0.key)
        }
        if let user = origin?.user { shown["clientUser"] = .string(user) }
        if let address = origin?.address { shown["clientAddress"] = .string(address) }
        let text = JSONValue.object(shown).encoded(pretty: false)
        let proven = controller.level >= .authentication ? caller.principal.auditName : nil
        let request = AuditState.Request(
            number: controller.auditHead.next,
            caller: Self.cut(caller.name, 128), proven: proven,
            address: caller.address.description, verb: Self.cut(verb, 128))
        append(request, .requested(arguments: Self.cut(text, Self.textBytesMax)))
        return request
    }

    /// Records an issued certificate.
    func auditAdmission(
        of identity: Identity, _ arguments: [String: JSONValue], on caller: any AdminCaller
    ) {
        guard let request = note("certs.issue", arguments, of: caller) else { return }
        auditBook.answered.append((request, true, "\(identity) has a certificate"))
    }

    /// Records a console login.
    func auditLogin(of identity: Identity, on caller: any AdminCaller) {
        let arguments = ["name": JSONValue.string(identity.name)]
        guard let request = note("console.login", arguments, of: caller) else { return }
        auditBook.answered.append((request, true, "\(identity) has logged in"))
    }

    /// Adds a summary of failed logins, if one is due.
    func auditFailedLogins() {
        guard isActing, let number = controller?.auditHead.next,
            let report = auditBook.failedLogins.takeReport(now: loop.now)
        else { return }
        let arguments = ["name": report.user]
        let request = AuditState.Request(
            number: number, caller: report.tool, proven: nil, address: report.address.description,
            verb: "login.failed")
        append(
            request,
            .requested(arguments: String(decoding: AdminJSON.encode(arguments), as: UTF8.self)))
        auditBook.answered.append(
            (request, false, "failed logins since the previous summary: \(report.count)"))
    }

    /// Notes the answer to a request, if it is in the log. Stored at the end of the turn, for the
    /// core may be in the middle of a step.
    func auditAnswer(
        _ error: DatabaseError?, _ token: UInt32, of connection: ConnectionID,
        done text: String = ""
    ) {
        guard
            let request = auditBook.open.removeValue(
                forKey: .init(connection: connection, token: token))
        else { return }
        let text =
            error.map { $0.code == .refused ? $0.message : "\($0.code): \($0.message)" } ?? text
        auditBook.answered.append((request, error == nil, Self.cut(text, Self.textBytesMax)))
    }

    /// What the audit log calls a request that is in it and not answered yet.
    func auditRequest(_ token: UInt32, of connection: ConnectionID) -> MigrationMarker.Request? {
        auditBook.open[.init(connection: connection, token: token)].map {
            MigrationMarker.Request(
                number: $0.number, caller: $0.caller, proven: $0.proven, address: $0.address,
                verb: $0.verb)
        }
    }

    /// Notes that a request which began a move came to nothing.
    func auditFailure(_ error: DatabaseError, of request: MigrationMarker.Request) {
        let known = AuditState.Request(
            number: request.number, caller: request.caller, proven: request.proven,
            address: request.address, verb: request.verb)
        auditBook.answered.append((known, false, Self.cut(error.message, Self.textBytesMax)))
    }

    func auditAnswer(
        _ result: Result<OperationID, DatabaseError>, _ token: UInt32, of connection: ConnectionID
    ) {
        switch result {
        case .success(OperationID.none): auditAnswer(nil, token, of: connection)
        case .success(let id): auditAnswer(nil, token, of: connection, done: "operation \(id)")
        case .failure(let error): auditAnswer(error, token, of: connection)
        }
    }

    /// Stores the answers of this turn.
    func storeAudit() {
        guard !auditBook.answered.isEmpty else { return }
        let answered = auditBook.answered
        auditBook.answered.removeAll()
        for (request, isDone, text) in answered {
            append(request, .answered(request: request.number, isDone: isDone, text: text))
        }
    }

    private func append(_ request: AuditState.Request, _ event: AuditEntry.Event) {
        guard let controller, controller.isActing else { return }
        step(
            .audit(
                AuditEntry(
                    after: controller.auditHead,
                    at: EventLoop.wallClockNanoseconds() / 1_000_000, caller: request.caller,
                    proven: request.proven, address: request.address, verb: request.verb,
                    event: event,
                    hash: SHA256.digest)))
    }

    /// As much of the keys as is kept of them.
    private static func shown(_ keys: [Bytes]) -> [String] {
        var room = textBytesMax
        return keys.prefix { key in
            defer { room -= key.count + 1 }
            return room > 0
        }.map { KeyText.text($0.prefix(textBytesMax)) }
    }

    private static func cut(_ text: String, _ bytesMax: Int) -> String {
        text.utf8.count <= bytesMax
            ? text : String(decoding: text.utf8.prefix(bytesMax), as: UTF8.self) + "…"
    }

    // MARK: Verbs

    func showAudit(_ call: APICall<API.ListAudit>) throws(DatabaseError) {
        readAudit(call.context) { records, head in
            let commands = AuditTrail(records, head: head).commands().filter {
                call.request.includes($0.at)
            }
            call.succeed(AuditView(commands: commands.suffix(call.request.entryLimit(max: 5_000))))
        }
    }

    func verifyAudit(_ call: APICall<API.VerifyAudit>) throws(DatabaseError) {
        let anchor = try call.request.value.map { (text) throws(DatabaseError) in
            try AuditAnchor(text)
        }
        let known = controller?.auditHead ?? AuditHead()
        readAudit(call.context) { [unowned self] _, _ in
            home.readStored([AuditEntry.storePrefix, AuditHead.storeKey]) {
                do throws(DatabaseError) {
                    call.succeed(try Self.verdict(on: try $0.get(), anchor, known: known))
                } catch {
                    call.fail(error)
                }
            }
        }
    }

    /// The log as this controller has it, behind everything that was submitted before.
    func readAudit(
        _ call: AdminCall, _ body: @escaping ([MetadataRecord], AuditHead) -> Void
    ) {
        guard let store = home.metadata else { return call.fail(notActing) }
        store.range(prefix: AuditEntry.storePrefix) { [unowned self] in
            guard let head = controller?.auditHead else { return call.fail(notActing) }
            guard case .success(let snapshot) = $0 else {
                return call.fail(
                    DatabaseError(.unavailable, "the metadata store does not answer"))
            }
            body(snapshot.records, head)
        }
    }

    /// `known`: what this controller remembers of the log, which has to be in it.
    private static func verdict(
        on stored: [MetadataRecord], _ anchor: AuditAnchor?, known: AuditHead
    ) throws(DatabaseError) -> AuditVerdictView {
        let isHead = { (record: MetadataRecord) in record.key == AuditHead.storeKey }
        let head = try AuditHead(stored.first(where: isHead))
        let trail = AuditTrail(stored.filter { !isHead($0) }, head: head)
        let fault =
            trail.fault(since: anchor, hash: SHA256.digest)
            ?? trail.fault(since: AuditAnchor(known), hash: SHA256.digest)
        return AuditVerdictView(
            first: head.first, last: head.next - 1,
            head: Nullable(AuditAnchor.text(head)), isWhole: fault == nil,
            fault: Nullable(fault))
    }
}
