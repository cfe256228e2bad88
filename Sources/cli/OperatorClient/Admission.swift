// How a user or daemon without a certificate obtains one.

import Cryptography
import KVBase
import SecurityCore
import WireProtocol

/// How a client without a certificate verifies that it has reached a controller of the right cluster.
public enum ControllerTrust: Sendable {
    /// Trusts a controller whose certificate one of these CAs has signed.
    case authorities([Certificate])
    /// Trusts a controller whose CA has a public key with this SHA-256, as a join token states it.
    case fingerprint(Bytes)

    fileprivate func context() throws(DatabaseError) -> TLSContext {
        switch self {
        case .authorities(let known):
            try TLSContext(.dials, chain: [], key: nil, authorities: known)
        case .fingerprint(let fingerprint):
            try TLSContext(
                .dials, chain: [], key: nil, authorities: [], fingerprint: fingerprint)
        }
    }
}

extension ControllerConnection {
    /// Returns the certificate chain that the daemon at `address` presents, from its own certificate to the CA's. The
    /// chain is not verified; it lets a person compare the CA's fingerprint.
    public static func chain(
        shownBy address: String, deadline: Deadline
    ) throws(ClientError) -> [Certificate] {
        let context = try ClientError.of { () throws(DatabaseError) in
            try TLSContext(.dialsAnybody, chain: [], key: nil, authorities: [])
        }
        return try BlockingSocket(address: address, security: context, deadline: deadline).peerChain
    }

    /// Requests a certificate from the controller at `address`, which is verified before anything is sent.
    ///
    /// Throws `.answered` if the controller refuses. A standby refuses with `.notLeader` and names the active
    /// controller.
    public static func admit(
        _ request: AdmissionRequest, at address: String, trusting trust: ControllerTrust,
        deadline: Deadline
    ) throws(ClientError) -> Admission {
        let context = try ClientError.of { () throws(DatabaseError) in try trust.context() }
        let socket = try BlockingSocket(address: address, security: context, deadline: deadline)
        var received: Bytes = []
        let peer = try ClientHandshake.exchange(socket, &received, as: .joiner, deadline: deadline)
        guard peer.role == .controller else {
            throw ClientError(
                .answered(.invalidRequest), "\(address) is a \(peer.role), not a controller")
        }
        var writer = ByteWriter()
        Frame.append(.admission, to: &writer) { request.encode(into: &$0) }
        try socket.send(writer.take(), deadline: deadline)
        let (kind, body) = try ClientHandshake.readFrame(socket, &received, deadline)
        guard kind == .admitted else {
            throw ClientError(
                .malformed,
                "protocol error: \(address) responded with an unexpected \(kind) message")
        }
        return try ClientError.of { () throws(DatabaseError) in
            try ByteReader.decode(body) { (reader) throws(DatabaseError) in
                if let refusal = try reader.readError() { throw refusal }
                return try Admission(from: &reader)
            }
        }
    }
}

extension ClientError {
    fileprivate static func of<Value>(
        _ body: () throws(DatabaseError) -> Value
    ) throws(ClientError) -> Value {
        do throws(DatabaseError) { return try body() } catch { throw ClientError(error) }
    }
}
