// Security settings and peer identities of a process's framed connections.

import Cryptography
import KVBase
import SecurityCore
import WireProtocol

/// The security policy for connections. It is consulted for each one, on the loop's thread.
public protocol ConnectionSecurity: AnyObject {
    /// The TLS context for outgoing connections, or nil for plaintext.
    var dialling: TLSContext? { get }
    /// The TLS context for accepted connections, or nil while this side has no certificate.
    var accepting: TLSContext? { get }
    var acceptsPlaintext: Bool { get }
    /// Whether a peer on another host may connect without a certificate wherever a peer on this host may.
    var isOpenToOtherHosts: Bool { get }
    /// Returns the error with which to refuse a peer that sent `hello`, or nil to accept it. `certificate` is the
    /// peer's verified certificate, if it has one.
    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError?
    /// This side's current certificate chain and key, to present on established connections after a renewal, or nil.
    var own: (chain: [Certificate], key: PrivateKey)? { get }
}

extension ConnectionSecurity {
    public var own: (chain: [Certificate], key: PrivateKey)? { nil }
    public var isOpenToOtherHosts: Bool { false }
}

extension DatabaseError {
    /// The refusal of an anonymous peer on another host by `daemon`, whose operator has not declared the cluster open.
    public static func closedToOtherHosts(_ daemon: String) -> DatabaseError {
        DatabaseError(
            .unauthenticated,
            "\(daemon) accepts unauthenticated connections only from its own host: use authentication"
                + " (security.mode = require) or, if everybody on the network may have full access, set"
                + " security.mode = open on every daemon")
    }
}

/// Who the peer of an RPC connection is, as far as it is authenticated.
public enum RemotePeer: Hashable, Sendable {
    /// An unauthenticated peer where authentication is optional. Its hello is trusted.
    case anonymous
    /// An authenticated peer, which may send what `FramePermissions` allows.
    case member(Identity)
    /// A peer that has no certificate, and may only ask for one.
    case joiner
}
