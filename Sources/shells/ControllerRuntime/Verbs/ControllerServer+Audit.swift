// The audit log: every request that may change something, before it is carried out, and its answer.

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
struct AuditBook {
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

/// A request's arguments, and the Redis client that sent it. Callers cannot supply the latter as arguments.
private struct AuditedArguments: Encodable {
    private enum Key: String, CodingKey { case clientUser, clientAddress }

    let arguments: AdminRequest.Arguments
    let origin: RequestOrigin?

    func encode(to encoder: any Encoder) throws {
        try arguments.encode(to: encoder)
        var container = encoder.container(keyedBy: Key.self)
        try container.encodeIfPresent(origin?.user, forKey: .clientUser)
        try container.encodeIfPresent(origin?.address, forKey: .clientAddress)
    }
}

extension ControllerServer {
    private static let textBytesMax = 4_096

    /// Notes a request of an operator's tool; returns the number of the entry.
    func audit(_ call: AdminCall) -> UInt64? {
        var arguments = call.arguments
        if call.verb == "apply", let plan = try? plan(in: call.body) {
            arguments = plan.arguments
            arguments.verb = plan.verb
        }
        return audit(call.verb, arguments, call.token, of: call.caller)
    }

    /// Notes a client's request that came through a router.
    func audit(
        _ request: TableRequest, for origin: RequestOrigin?, _ token: UInt32,
        of session: ControllerSession
    ) {
        var arguments = AdminRequest.Arguments()
        let verb: String
        switch request {
        case .create(
            let name, let partitioning, let engine, let replicas, let splits, let isLax, let acks,
            let quorum):
            verb = "table.create"
            arguments.name = name
            if case .hash(let ranges) = partitioning {
                arguments.partitioning = "HASH"
                arguments.virtualRanges = Int(ranges)
            }
            arguments.engine = engine == .btree ? "BTREE" : nil
            arguments.replicas = replicas.map(Int.init)
            arguments.splits = splits.isEmpty ? nil : Self.shown(splits)
            arguments.ifMissing = isLax ? true : nil
            arguments.acks = acks == .majority ? nil : acks.description
            if let quorum {
                arguments.consistency = "quorum"
                arguments.write = quorum.writes
                arguments.read = quorum.reads
                arguments.conflicts = "\(quorum.conflicts)"
                arguments.sloppy = quorum.isSloppy
                arguments.weak = quorum.isWeak
            }
        case .drop(let name):
            verb = "table.drop"
            arguments.name = name
        case .grow(let name):
            verb = "table.grow"
            arguments.name = name
        case .confirmMap, .number: return
        }
        _ = audit(verb, arguments, token, of: session, for: origin)
    }

    private func audit(
        _ verb: String, _ arguments: AdminRequest.Arguments, _ token: UInt32,
        of caller: any AdminCaller, for origin: RequestOrigin? = nil
    ) -> UInt64? {
        guard let request = note(verb, arguments, of: caller, for: origin) else { return nil }
        auditBook.open[.init(connection: caller.id, token: token)] = request
        return request.number
    }

    private func note(
        _ verb: String, _ arguments: AdminRequest.Arguments, of caller: any AdminCaller,
        for origin: RequestOrigin? = nil
    ) -> AuditBook.Request? {
        guard isActing, let controller else { return nil }
        var shown = arguments
        shown.secret = nil
        let text = String(
            decoding: AdminJSON.encode(AuditedArguments(arguments: shown, origin: origin)),
            as: UTF8.self)
        var proven: String?
        if case .member(let identity) = caller.speaker, controller.level >= .third {
            proven = identity.description
        }
        let request = AuditBook.Request(
            number: controller.auditHead.next,
            caller: Self.cut(caller.name, 128), proven: proven,
            address: caller.address.description, verb: Self.cut(verb, 128))
        append(request, .requested(arguments: Self.cut(text, Self.textBytesMax)))
        return request
    }

    /// Notes that somebody was given a certificate.
    func auditAdmission(
        of identity: Identity, _ arguments: AdminRequest.Arguments, on caller: any AdminCaller
    ) {
        guard let request = note("certs.issue", arguments, of: caller) else { return }
        auditBook.answered.append((request, true, "\(identity) has a certificate"))
    }

    /// Notes that somebody uses the console from now on.
    func auditLogin(of identity: Identity, on caller: any AdminCaller) {
        var arguments = AdminRequest.Arguments()
        arguments.name = identity.name
        guard let request = note("console.login", arguments, of: caller) else { return }
        auditBook.answered.append((request, true, "\(identity) has logged in"))
    }

    /// Adds a summary of failed logins, if one is due.
    func auditFailedLogins() {
        guard isActing, let number = controller?.auditHead.next,
            let report = auditBook.failedLogins.takeReport(now: loop.now)
        else { return }
        var arguments = AdminRequest.Arguments()
        arguments.name = report.user
        let request = AuditBook.Request(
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
    func auditRequest(_ token: UInt32, of connection: ConnectionID) -> MoveMark.Request? {
        auditBook.open[.init(connection: connection, token: token)].map {
            MoveMark.Request(
                number: $0.number, caller: $0.caller, proven: $0.proven, address: $0.address,
                verb: $0.verb)
        }
    }

    /// Notes that a request which began a move came to nothing.
    func auditFailure(_ error: DatabaseError, of request: MoveMark.Request) {
        let known = AuditBook.Request(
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

    private func append(_ request: AuditBook.Request, _ event: AuditEntry.Event) {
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

    func showAudit(_ call: AdminCall) throws(DatabaseError) {
        readAudit(call) { records, head in
            let commands = AuditTrail(records, head: head).commands().filter { call.isAsked($0.at) }
            call.succeed(AuditView(commands: commands.suffix(call.limit(max: 5_000))))
        }
    }

    func verifyAudit(_ call: AdminCall) throws(DatabaseError) {
        let anchor = try call.arguments.value.map { (text) throws(DatabaseError) in
            try AuditAnchor(text)
        }
        let known = controller?.auditHead ?? AuditHead()
        readAudit(call) { [unowned self] _, _ in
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
