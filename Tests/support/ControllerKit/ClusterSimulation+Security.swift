// Daemons that want certificates: they ask again until they have one, with the same key each time.

import KVBase
import SecurityCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

struct SimulatedSecurity {
    /// What daemons were told last.
    var told = SecurityState()
    /// Of each daemon that was given a certificate: the key of the newest.
    var certificates: [Identity: Bytes] = [:]
    /// Of everybody who asks again until there is an answer.
    var requests: [RequestID: CertificateRequest] = [:]
    /// The last answer to each operator's request, and to each key that asked.
    var responses: [RequestID: Result<CertificateGrant?, DatabaseError>] = [:]
    var refusals: [Bytes: DatabaseError] = [:]
    private var issued: UInt64 = 1_000

    mutating func number(_ request: CertificateRequest) -> RequestID {
        issued += 1
        requests[RequestID(issued)] = request
        return RequestID(issued)
    }
}

extension ClusterSimulation {
    /// Who has just come to act tells everybody what is stored.
    func hearSecurity() {
        if let state = controller?.security.state, state.number > security.told.number {
            security.told = state
        }
    }

    func hear(_ state: SecurityState) {
        if state.number <= security.told.number {
            violations.append(
                "security \(state.number) was told behind \(security.told.number)")
        }
        security.told = state
    }

    func hear(
        _ result: Result<CertificateGrant?, DatabaseError>, to request: RequestID
    ) {
        security.responses[request] = result
        guard let asked = security.requests.removeValue(forKey: request) else { return }
        switch result {
        case .success(let grant):
            guard let grant, grant.identity == asked.identity else {
                return violations.append("no certificate, or one for somebody else: \(asked)")
            }
            let known = store.durable.security.certificate(of: grant.identity)
            if known?.key != asked.key || (known?.issuedAt ?? 0) < grant.issuedAt {
                violations.append("a certificate of \(grant.identity) that is not stored")
            }
            security.certificates[grant.identity] = asked.key
        case .failure(let error):
            if error.code != .unavailable { security.refusals[asked.key] = error }
        }
    }

    func secure(_ number: UInt64, _ request: SecurityRequest) {
        send(.securityRequest(RequestID(number), request))
    }

    /// As all daemons go about it: who has no certificate asks, in the manner of `request`; the shell says what it sees.
    func keepSecure(for duration: Nanoseconds, _ requests: [CertificateRequest]) {
        let end = now + duration
        while now < end {
            for request in requests
            where security.certificates[request.identity] != request.key
                && security.refusals[request.key] == nil
            {
                send(.certificateRequest(security.number(request), request))
            }
            let members = nodes.filter { $0.id != .none }.map { node in
                let identity = Identity(.node, node.name)
                let isCertified = security.certificates[identity] != nil
                return SecurityMember(
                    identity: identity, isUp: node.isRunning, taken: security.told.number,
                    takesTLS: isCertified, hasRootSecret: false,
                    isPlain: !isCertified || !security.told.dialsSecurely)
            }
            send(.securityMembers(members))
            run(for: .milliseconds(250))
        }
    }
}
