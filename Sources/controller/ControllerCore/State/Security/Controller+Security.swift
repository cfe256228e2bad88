// Persists security requests. Requests that arrive during a write are queued and batched, because
// each depends on the stored result of earlier ones.

import KVBase
import SecurityCore
import ShardCore

/// Queued security requests and the shell's latest report.
struct PendingSecurityWork: Sendable {
    enum Work: Sendable {
        case certify(CertificateRequest)
        case asked(SecurityRequest)
        case step(Security.Step)
        /// Adopts a state that daemons already use.
        case found(SecurityState)
        case shown([CertificateHolder])
        case tidy
    }

    typealias Outcome = (request: RequestID, result: Result<CertificateGrant?, DatabaseError>)

    /// A request for a certificate under a name that belongs to another key.
    struct Rival: Sendable {
        var identity: Identity
        var address: String
        var at: Instant
    }

    var waiting: [(request: RequestID?, work: Work)] = []
    /// The states being stored, in order, each with the responses to send once it is durable.
    var storing: [(next: Security, answers: [Outcome])] = []
    var members: [SecurityMember] = []
    var rivals: [Rival] = []
    /// Since when all daemons have been ready for the next step.
    var readySince: Instant?
    /// Since when this controller has seen a CA rotation in progress.
    var exchangeSince: Instant?
    var tidyAt: Instant = .origin

    /// The requests that wait for a response.
    var requests: [RequestID] {
        waiting.compactMap(\.request) + storing.flatMap(\.answers).map(\.request)
    }
}

extension Controller {
    /// A daemon has written an adopted state to its disk within this time.
    private static let settling = Nanoseconds.seconds(5)
    /// Daemons reconnect to a newly active controller within this time.
    private static let securityGrace = Nanoseconds.seconds(10)
    private static let tidyInterval = Nanoseconds.seconds(3_600)
    /// A refused requester retries every minute, so older requests are forgotten.
    private static let rivalMemory = Nanoseconds.seconds(180)
    private static let rivalsMax = 100

    // MARK: What operators see

    public var securityMembers: [SecurityMember] { securityWork.members }

    /// A CA rotation is overdue after this time, since daemons renew within minutes.
    private static let exchangePatience = Nanoseconds.seconds(600)

    /// Whether a CA rotation is overdue.
    public func isExchangeLate(now: Instant) -> Bool {
        securityWork.exchangeSince.map { now - $0 > Self.exchangePatience } ?? false
    }

    /// The identities that were requested with a different key, and where the requests came from.
    public func rivals(now: Instant) -> [(identity: Identity, address: String)] {
        securityWork.rivals.filter { now < $0.at + Self.rivalMemory }.map {
            ($0.identity, $0.address)
        }
    }

    // MARK: Requests

    mutating func handle(
        _ request: RequestID, _ work: PendingSecurityWork.Work, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive else {
            return effects.append(.securityResponse(request, .failure(notActing)))
        }
        guard securityWork.waiting.count < settings.requestsWaitingMax else {
            return effects.append(
                .securityResponse(
                    request,
                    .failure(
                        DatabaseError(.overloaded, "too many security requests are pending; retry"))
                ))
        }
        securityWork.waiting.append((request, work))
        advanceSecurity(now: now, into: &effects)
    }

    /// Queues work for which no request waits.
    mutating func enqueue(
        _ work: PendingSecurityWork.Work, now: Instant, into effects: inout ControllerEffects
    ) {
        securityWork.waiting.append((nil, work))
        advanceSecurity(now: now, into: &effects)
    }

    mutating func advanceSecurity(now: Instant, into effects: inout ControllerEffects) {
        guard isActive, securityWork.storing.isEmpty, !securityWork.waiting.isEmpty else { return }
        let taken = securityWork.waiting
        securityWork.waiting = []
        var next = security
        var responses: [PendingSecurityWork.Outcome] = []
        for (request, work) in taken {
            do throws(DatabaseError) {
                let grant = try carryOut(work, on: &next, now: now, into: &effects)
                if let request { responses.append((request, .success(grant))) }
            } catch {
                if let request { responses.append((request, .failure(error))) }
                if case .asked(let asked) = work {
                    decide(
                        "refused \(asked.words): \(error.message)", event: .plain(.refused),
                        now: now, into: &effects)
                }
            }
        }
        var transaction = MetadataTransaction()
        transaction.changes = next.takeChanges()
        guard !transaction.changes.isEmpty else { return respond(responses, into: &effects) }
        securityWork.storing.append((next, responses))
        store(transaction, then: .security, into: &effects)
    }

    /// Returns the revocation to store with a node's removal, or nothing if it has no certificate.
    /// Storing both together ensures that a failover cannot leave the node's key valid.
    mutating func sendAway(node name: String, now: Instant) -> [MetadataChange] {
        var next = securityWork.storing.last?.next ?? security
        let identity = Identity(.node, name)
        guard next.certificate(of: identity)?.isRevoked == false else { return [] }
        next.revoke(identity, at: wallClock(now))
        let changes = next.takeChanges()
        securityWork.storing.append((next, []))
        return changes
    }

    mutating func securityStored(now: Instant, into effects: inout ControllerEffects) {
        let (next, responses) = securityWork.storing.removeFirst()
        let before = security.state.number
        security = next
        // Publish the new state before responding.
        if next.state.number != before { effects.append(.security(next.state)) }
        respond(responses, into: &effects)
        advanceSecurity(now: now, into: &effects)
    }

    private func respond(
        _ responses: [PendingSecurityWork.Outcome], into effects: inout ControllerEffects
    ) {
        for (request, result) in responses { effects.append(.securityResponse(request, result)) }
    }

    // MARK: Each of them

    private mutating func carryOut(
        _ work: PendingSecurityWork.Work, on next: inout Security, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) -> CertificateGrant? {
        guard formatVersion >= .authentication else {
            throw DatabaseError(
                .unavailable,
                "certificates need format version 3, but the cluster is at \(formatVersion.rawValue): see "
                    + "kvctl upgrade status")
        }
        let clock = wallClock(now)
        guard clock != 0 else {
            throw DatabaseError(.unavailable, "the controller has just started; retry")
        }
        switch work {
        case .certify(let request):
            return try certify(request, on: &next, at: clock, now: now, into: &effects)
        case .asked(let request):
            try next.carryOut(request, securityWork.members, at: clock)
            if let text = Self.news(of: request, next.state) {
                decide(text, event: .plain(.securityChanged), now: now, into: &effects)
            }
        case .step(let step):
            guard next.step(for: securityWork.members, at: clock) == step else { return nil }
            try next.take(step)
            decide(Self.words(for: step), event: .plain(.securityChanged), now: now, into: &effects)
        case .found(let state):
            guard next.state.number == 0 else { return nil }
            next.adopt(state)
            decide(
                "adopted the security state reported by the daemons: the mode is "
                    + "\(state.mode.name)",
                event: .plain(.securityChanged),
                now: now, into: &effects)
        case .shown(let holders):
            for holder in holders {
                next.record(
                    holder, isAdmittedNode: nodes.named(holder.identity.name)?.connection != nil)
            }
        case .tidy: next.tidy(at: clock)
        }
        return nil
    }

    private mutating func certify(
        _ request: CertificateRequest, on next: inout Security, at clock: UInt64, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) -> CertificateGrant {
        let identity = request.identity
        let isRival = next.isRival(request)
        let before = next.certificate(of: identity)
        do throws(DatabaseError) {
            let grant = try next.admit(request, isKnown: try isKnown(identity), at: clock)
            securityWork.rivals.removeAll {
                $0.identity == identity && $0.address == request.address
            }
            // Neither renewals nor logins are news.
            if identity.kind != .user, before?.key != request.key || before?.isRevoked == true {
                decide(
                    "\(identity) got a certificate: \(request.words)"
                        + (isRival ? "; the previous holder's certificate is revoked" : ""),
                    event: .plain(.certificateIssued),
                    nodes: nodes.named(identity.name).map { [$0.record.id] } ?? [], now: now,
                    into: &effects)
            }
            return grant
        } catch {
            if isRival, error.code == .refused { note(request, error, now: now, into: &effects) }
            throw error
        }
    }

    private func isKnown(_ identity: Identity) throws(DatabaseError) -> Bool {
        switch identity.kind {
        case .node: return nodes.named(identity.name) != nil
        case .controller:
            guard !otherDaemons.isEmpty else {
                throw DatabaseError(
                    .unavailable, "this controller has just taken over; retry in a second")
            }
            return otherDaemons.contains { $0.kind == .controller && $0.name == identity.name }
        case .router, .user: return false
        }
    }

    /// Logs a refusal only once, because the requester keeps retrying.
    private mutating func note(
        _ request: CertificateRequest, _ error: DatabaseError, now: Instant,
        into effects: inout ControllerEffects
    ) {
        securityWork.rivals.removeAll { now >= $0.at + Self.rivalMemory }
        let rival = PendingSecurityWork.Rival(
            identity: request.identity, address: request.address, at: now)
        if let known = securityWork.rivals.firstIndex(where: {
            $0.identity == rival.identity && $0.address == rival.address
        }) {
            securityWork.rivals[known] = rival
        } else if securityWork.rivals.count < Self.rivalsMax {
            securityWork.rivals.append(rival)
            decide(
                "refused \(request.identity) at \(request.address): \(error.message)",
                event: .plain(.refused), now: now,
                into: &effects)
        }
    }

    // MARK: By itself

    /// Records the daemons' security status, and takes the next step once all are ready.
    mutating func observe(
        _ members: [SecurityMember], now: Instant, into effects: inout ControllerEffects
    ) {
        securityWork.members = members
        advanceSecurity(now: now, into: &effects)
        guard isActive, formatVersion >= .authentication, securityWork.storing.isEmpty, clock != nil
        else { return }
        if now >= securityWork.tidyAt {
            securityWork.tidyAt = now + Self.tidyInterval
            enqueue(.tidy, now: now, into: &effects)
        }
        let isExchanging = security.state.authorities.contains { $0.phase != .signing }
        securityWork.exchangeSince = isExchanging ? securityWork.exchangeSince ?? now : nil
        let shown = members.compactMap(\.shown)
        if !shown.isEmpty { enqueue(.shown(shown), now: now, into: &effects) }
        guard let step = security.step(for: members, at: wallClock(now)) else {
            securityWork.readySince = nil
            return
        }
        let since = securityWork.readySince ?? now
        securityWork.readySince = since
        guard now - since >= Self.settling, now - activeSince >= Self.securityGrace else { return }
        securityWork.readySince = nil
        enqueue(.step(step), now: now, into: &effects)
    }

    /// Adopts a state that daemons use but the metadata lacks. State 1 comes from a controller's
    /// settings, which must not lock the nodes out of a cluster that was created open.
    mutating func found(
        with state: SecurityState, now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActive, formatVersion >= .authentication, security.state.number == 0,
            state.number > 1 || nodes.isEmpty || formatUpgrade.isInitial
        else { return }
        enqueue(.found(state), now: now, into: &effects)
    }

    // MARK: Words for the decision log

    private static func words(for step: Security.Step) -> String {
        switch step {
        case .dialSecurely: "daemons now connect to each other over TLS: all of them accept it"
        case .sign: "the new CA now signs certificates: every daemon trusts it"
        case .drop: "the previous CA is no longer trusted: none of its certificates is in use"
        }
    }

    /// Describes the request for the decision log. Nil if it needs no entry of its own.
    private static func news(of request: SecurityRequest, _ state: SecurityState) -> String? {
        let byOperator = ": \(OperationRecord.operatorReason)"
        return switch request {
        case .accept: "authenticated and unauthenticated connections are accepted" + byOperator
        case .require: "unauthenticated connections are refused" + byOperator
        case .open: "authentication is disabled" + byOperator
        case .issue(let grant):
            "created a join token for one \(grant.kind.rawValue)"
                + (grant.name.map { ", \($0)" } ?? "") + byOperator
        case .withdraw(let number): "join token \(hex(number)) is revoked" + byOperator
        case .revoke(let identity): "the certificates of \(identity) are revoked" + byOperator
        case .inherit: "the revocations of a lost cluster were restored" + byOperator
        case .exchange(let authority, _):
            "started the rotation to CA \(authority.number)" + byOperator
        case .endExchange: "the previous CA is no longer trusted" + byOperator
        case .change(let name, let change):
            "user \(name) was \(change.isNew ? "created" : "changed")" + byOperator
        case .removeUser(let name): "user \(name) was removed" + byOperator
        }
    }
}

extension CertificateRequest {
    /// Describes how the certificate was obtained.
    fileprivate var words: String {
        switch proof {
        case .token(let number, _): "by join token \(hex(number))"
        case .password: "by password"
        case .renewal: "by renewal"
        case .membership: "as an existing cluster member"
        }
    }
}
