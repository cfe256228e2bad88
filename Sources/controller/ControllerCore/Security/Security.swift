import KVBase
import SecurityCore

/// The stored security state, tokens and certificate holders. Changes are made to a copy, which
/// replaces this value once they are durable. All times are in milliseconds since 1970.
public struct Security: Sendable {
    /// The lifetime of a daemon's certificate, in milliseconds; `userLife` is a user's. Validity starts `clockSlack`,
    /// an hour, before issue, to allow for clock skew.
    static let daemonLife: UInt64 = 30 * 86_400_000
    static let userLife: UInt64 = 12 * 3_600_000
    static let clockSlack: UInt64 = 3_600_000
    /// How long an expired join token is remembered, in milliseconds, so that a refusal can say that it expired.
    static let tokenMemory: UInt64 = 7 * 86_400_000
    /// How long a certificate's record is kept after expiry, in milliseconds. The certificate can be renewed until
    /// then, since a cluster may be off for a year. Revocations are kept as long, so that a clock that jumps weeks
    /// ahead readmits no one.
    static let holderMemory: UInt64 = 400 * 86_400_000
    /// The maximum encoded size of `SecurityState`, in bytes. The state must fit one etcd record, with space left for
    /// revocations.
    static let bytesMax = Limits.etcdRecordBytesMax - 256 << 10
    static let grantsMax = 1_000
    /// The highest `SecurityState.number` that daemons may use for a state that was never stored. Such a state has the
    /// number 1 if a cluster is created with it, and otherwise 2. Stored states are numbered above this.
    private static let unstoredMax: UInt64 = 2

    public private(set) var state = SecurityState()
    /// The join tokens by number, and the certificate holders by identity. Their iteration order is never used.
    private var grants: [UInt64: JoinGrant] = [:]
    private var holders: [Identity: CertificateHolder] = [:]

    private var isStateChanged = false
    private var changedGrants: Set<UInt64> = []
    private var changedHolders: Set<Identity> = []

    public init() {}

    // MARK: Reading

    /// The usable tokens and those recently used or expired, in order of number.
    public var tokens: [JoinGrant] { grants.values.sorted { $0.number < $1.number } }

    /// The record of every identity that is known to have been issued a certificate, sorted by identity.
    public var certificates: [CertificateHolder] {
        holders.values.sorted { $0.identity < $1.identity }
    }

    public func certificate(of identity: Identity) -> CertificateHolder? { holders[identity] }

    /// Returns whether the daemon's certificate was revoked and it has not rejoined with a token, so that peers refuse
    /// it. Always false before daemons use TLS, or with an operator's own CA, whose certificates are not recorded here.
    public func isShutOut(_ identity: Identity) -> Bool {
        guard state.dialsSecurely, let signing = state.signing, signing.number > 0 else {
            return false
        }
        return certificate(of: identity)?.isRevoked
            ?? state.revocations.contains { $0.identity == identity }
    }

    /// Returns whether the certificate with which a daemon connected should replace its stored record: it is newer, or
    /// it is a node's unrevoked certificate with a different key.
    public func isUnrecorded(_ identity: Identity, key: Bytes, issuedAt: UInt64) -> Bool {
        let known = certificate(of: identity)
        return issuedAt > known?.issuedAt ?? 0
            || identity.kind == .node && key != known?.key && issuedAt > revokedThrough(identity)
    }

    func grant(_ number: UInt64) -> JoinGrant? { grants[number] }

    /// Returns the time up to which the identity's certificates are revoked, whichever CA issued them, or 0 for none.
    func revokedThrough(_ identity: Identity) -> UInt64 {
        let listed = state.revocations.first { $0.identity == identity }?.through ?? 0
        return max(listed, certificate(of: identity)?.revokedThrough ?? 0)
    }

    public var nextAuthority: UInt32 { (state.authorities.map(\.number).max() ?? 0) + 1 }

    // MARK: Changing

    /// Changes the state. Throws `.tooLarge`, and changes nothing, if it would not fit its record.
    /// Shrinking is always allowed, because revocations may have taken it over the limit.
    mutating func change(
        _ body: (inout SecurityState) throws(DatabaseError) -> Void
    ) throws(DatabaseError) {
        var next = state
        try body(&next)
        guard next != state else { return }
        let count = Self.byteCount(next)
        guard count <= Self.bytesMax || count <= Self.byteCount(state) else {
            throw DatabaseError(
                .tooLarge,
                "users, their permissions and revocations would take \(count) bytes, above "
                    + "the limit of \(Self.bytesMax): remove some, or combine several users into "
                    + "one"
            )
        }
        state = next
        isStateChanged = true
    }

    private static func byteCount(_ state: SecurityState) -> Int {
        var writer = ByteWriter()
        state.encode(into: &writer)
        return writer.count
    }

    /// Revokes all certificates that were issued to the identity up to `through`.
    mutating func revoke(_ identity: Identity, through: UInt64) {
        state.revocations.removeAll { $0.identity == identity }
        state.revocations.append(Revocation(identity: identity, through: through))
        isStateChanged = true
    }

    /// Replaces the security state with `found`, a state that daemons already use, and marks it to be stored.
    mutating func adopt(_ found: SecurityState) {
        state = found
        isStateChanged = true
    }

    mutating func set(_ grant: JoinGrant) {
        grants[grant.number] = grant
        changedGrants.insert(grant.number)
    }

    mutating func set(_ holder: CertificateHolder) {
        holders[holder.identity] = holder
        changedHolders.insert(holder.identity)
    }

    /// Records a certificate that a daemon presented when connecting, and that a CA of the cluster signed without a
    /// request. A certificate that is older than the recorded one is accepted only if `isAdmittedNode`: a node that is
    /// back on its earlier data directories has an earlier key, which must be able to renew again.
    mutating func record(_ shown: CertificateHolder, isAdmittedNode: Bool) {
        let known = certificate(of: shown.identity)
        guard isUnrecorded(shown.identity, key: shown.key, issuedAt: shown.issuedAt),
            isAdmittedNode || shown.issuedAt > known?.issuedAt ?? 0
        else { return }
        var holder = shown
        // A revocation must cover the newer certificate too.
        holder.issuedAt = max(shown.issuedAt, known?.issuedAt ?? 0)
        holder.revokedThrough = revokedThrough(shown.identity)
        set(holder)
    }

    /// Deletes the join tokens, certificate records and revocations whose retention period (`tokenMemory` or
    /// `holderMemory`) has passed.
    mutating func tidy(at clock: UInt64) {
        for grant in tokens where grant.end + Self.tokenMemory < clock {
            grants[grant.number] = nil
            changedGrants.insert(grant.number)
        }
        for holder in certificates where holder.end + Self.holderMemory < clock {
            holders[holder.identity] = nil
            changedHolders.insert(holder.identity)
        }
        let isOver = { (revocation: Revocation) in
            revocation.through < clock - min(clock, Self.holderMemory)
        }
        // The expiry of certificates from an operator's own CA is unknown.
        guard !state.hasOperatorsAuthority, state.revocations.contains(where: isOver) else {
            return
        }
        state.revocations.removeAll(where: isOver)
        isStateChanged = true
    }

    // MARK: Records

    /// The key of the security state in the metadata store.
    public static var storeKey: Bytes { StoreKey.security }

    /// The key prefix of node records in the metadata store. A cluster that has any is not new.
    public static var nodePrefix: Bytes { StoreKey.nodePrefix }

    public static func state(in record: Bytes) throws(DatabaseError) -> SecurityState {
        try ByteReader.decode(record, SecurityState.init(from:))
    }

    /// Decodes one metadata record into the security state, a join token or a certificate holder. Returns false if the
    /// key belongs to none of these.
    mutating func load(_ key: Bytes, _ value: Bytes) throws(DatabaseError) -> Bool {
        if key == StoreKey.security {
            state = try Self.state(in: value)
        } else if key.starts(with: StoreKey.tokenPrefix) {
            let grant = try ByteReader.decode(value, JoinGrant.init(from:))
            grants[grant.number] = grant
        } else if key.starts(with: StoreKey.identityPrefix) {
            let holder = try ByteReader.decode(value, CertificateHolder.init(from:))
            holders[holder.identity] = holder
        } else {
            return false
        }
        return true
    }

    /// Returns the metadata writes and deletions for everything that changed since the last call. If `state` changed,
    /// this also increments `state.number`.
    mutating func takeChanges() -> [MetadataChange] {
        var transaction = MetadataTransaction()
        if isStateChanged {
            state.number = max(state.number, Self.unstoredMax) + 1
            transaction.put(StoreKey.security) { state.encode(into: &$0) }
        }
        for number in changedGrants.sorted() {
            let key = StoreKey.token(number)
            if let grant = grants[number] {
                transaction.put(key) { grant.encode(into: &$0) }
            } else {
                transaction.changes.append(.delete(key: key))
            }
        }
        for identity in changedHolders.sorted() {
            let key = StoreKey.identity(identity)
            if let holder = holders[identity] {
                transaction.put(key) { holder.encode(into: &$0) }
            } else {
                transaction.changes.append(.delete(key: key))
            }
        }
        (isStateChanged, changedGrants, changedHolders) = (false, [], [])
        return transaction.changes
    }
}
