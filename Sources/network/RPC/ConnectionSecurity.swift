// Security settings and peer identities of a process's framed connections.

import Cryptography
import KVBase
import SecurityCore
import WireProtocol

/// Asked again for each connection, on the loop's thread: what changes counts from the next one on.
public protocol ConnectionSecurity: AnyObject {
    /// For a connection that this side dials; nil: plain text.
    var dialling: TLSContext? { get }
    /// For accepted ones; nil while this side has no certificate.
    var accepting: TLSContext? { get }
    var takesPlainText: Bool { get }
    /// Why the other side may not say this hello; nil when it may. `certificate`: as proven; nil for plain text, and for
    /// who showed none.
    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError?
    /// This side's certificate, with those between it and its authority behind it, and the key: connections that stand are
    /// shown a new one. Nil: they are not.
    var own: (chain: [Certificate], key: PrivateKey)? { get }
}

extension ConnectionSecurity {
    public var own: (chain: [Certificate], key: PrivateKey)? { nil }
}

/// The peer of a framed connection.
public enum RemotePeer: Hashable, Sendable {
    /// Has proven nothing, where nothing needs to be proven: may what its hello claims, as it always might.
    case nobody
    /// `FramePermissions` says what it may.
    case member(Identity)
    /// Has no certificate, and may ask for one.
    case joiner
}
