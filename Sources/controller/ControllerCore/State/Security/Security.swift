// Who belongs to the cluster and who may do what: what every daemon is told, and what controllers alone keep.

import KVBase
import SecurityCore

/// As stored. Changes are made to a copy, which takes its place once they are durable. All times are in milliseconds
/// since 1970.
public struct Security: Sendable {
    /// Lives of certificates. They are valid from an hour before they were issued, for the sake of clocks.
    static let daemonLife: UInt64 = 30 * 86_400_000
    static let userLife: UInt64 = 12 * 3_600_000
    static let clockSlack: UInt64 = 3_600_000
    /// After its end a token is remembered for so long, to say that it ended.
    static let tokenMemory: UInt64 = 7 * 86_400_000
    /// Certificates that ended longer ago are not renewed: a cluster may be off for a year. Revocations stay as long: a clock
    /// that is weeks ahead for a while lets nobody in again.
    static let holderMemory: UInt64 = 400 * 86_400_000
    /// Of the state, which is one record, in etcd too: the rest of what fits is for revocations.
    static let bytesMax = Limits.etcdRecordBytesMax - 256 << 10
    static let grantsMax = 1_000
    /// Numbers of states that daemons may go by though none was stored: 1 as the cluster was founded, 2 when it was not.
    private static let unstoredMax: UInt64 = 2

    public private(set) var state = SecurityState()
    /// By the token's number, and by identity. For look-up only.
    private var grants: [UInt64: JoinGrant] = [:]
    private var holders: [Identity: CertificateHolder] = [:]

    private var isStateChanged = false
    private var changedGrants: Set<UInt64> = []
    private var changedHolders: Set<Identity> = []

    public init() {}

    // MARK: Reading

    /// Those that can still be used, and those that were used or ended lately, in order of their numbers.
    public var tokens: [JoinGrant] { grants.values.sorted { $0.number < $1.number } }

    /// Everybody who got a certificate by admission, in order.
    public var certificates: [CertificateHolder] {
        holders.values.sorted { $0.identity < $1.identity }
    }

    public func certificate(of identity: Identity) -> CertificateHolder? { holders[identity] }

    /// Whether a daemon was sent away and has not come back by a token since: it may run, and nobody takes it. Of those that an
    /// authority of the operator's own has signed for nothing is known here.
    public func isShutOut(_ identity: Identity) -> Bool {
        guard state.dialsSecurely, let signing = state.signing, signing.number > 0 else {
            return false
        }
        return certificate(of: identity)?.isRevoked
            ?? state.revocations.contains { $0.identity == identity }
    }

    /// Whether the record of a daemon has to follow the certificate with which it is connected.
    public func isNews(_ identity: Identity, key: Bytes, issuedAt: UInt64) -> Bool {
        let known = certificate(of: identity)
        return issuedAt > known?.issuedAt ?? 0
            || identity.kind == .node && key != known?.key && issuedAt > revokedThrough(identity)
    }

    func grant(_ number: UInt64) -> JoinGrant? { grants[number] }

    /// Also of somebody whose certificates came from elsewhere; 0 for none.
    func revokedThrough(_ identity: Identity) -> UInt64 {
        let listed = state.revocations.first { $0.identity == identity }?.through ?? 0
        return max(listed, certificate(of: identity)?.revokedThrough ?? 0)
    }

    /// The number of the next authority.
    public var nextAuthority: UInt32 { (state.authorities.map(\.number).max() ?? 0) + 1 }

    // MARK: Changing

    /// Throws `.tooLarge`, and changes nothing, when the state would not fit its record. What makes it smaller is never
    /// refused: revocations may have taken it beyond the bound.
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

    /// All certificates of the identity that were issued until then are void.
    mutating func revoke(_ identity: Identity, through: UInt64) {
        state.revocations.removeAll { $0.identity == identity }
        state.revocations.append(Revocation(identity: identity, through: through))
        isStateChanged = true
    }

    /// Takes over what daemons go by already.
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

    /// Takes note of a certificate that an authority of the cluster has signed elsewhere. A node that
    /// returned to its earlier data directories shows an older one, whose key must be able to renew again.
    mutating func note(_ shown: CertificateHolder, isAdmittedNode: Bool) {
        let known = certificate(of: shown.identity)
        guard isNews(shown.identity, key: shown.key, issuedAt: shown.issuedAt),
            isAdmittedNode || shown.issuedAt > known?.issuedAt ?? 0
        else { return }
        var holder = shown
        // A revocation must cover the newer certificate too.
        holder.issuedAt = max(shown.issuedAt, known?.issuedAt ?? 0)
        holder.revokedThrough = revokedThrough(shown.identity)
        set(holder)
    }

    /// Forgets what is of no use any more.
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
        // Nobody here knows when the certificates of an operator's own authority end.
        guard !state.hasOperatorsAuthority, state.revocations.contains(where: isOver) else {
            return
        }
        state.revocations.removeAll(where: isOver)
        isStateChanged = true
    }

    // MARK: Records

    /// As the metadata has the state.
    public static var storeKey: Bytes { StoreKey.security }

    /// Nodes are in the metadata: the cluster is not being founded.
    public static var nodePrefix: Bytes { StoreKey.nodePrefix }

    public static func state(in record: Bytes) throws(DatabaseError) -> SecurityState {
        try ByteReader.decode(record) { (reader) throws(DatabaseError) in
            try SecurityState(from: &reader)
        }
    }

    /// Reads a record; false when it is none of these.
    mutating func take(_ key: Bytes, _ value: Bytes) throws(DatabaseError) -> Bool {
        if key == StoreKey.security {
            state = try Self.state(in: value)
        } else if key.starts(with: StoreKey.tokenPrefix) {
            let grant = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try JoinGrant(from: &reader)
            }
            grants[grant.number] = grant
        } else if key.starts(with: StoreKey.identityPrefix) {
            let holder = try ByteReader.decode(value) { (reader) throws(DatabaseError) in
                try CertificateHolder(from: &reader)
            }
            holders[holder.identity] = holder
        } else {
            return false
        }
        return true
    }

    /// The records of what was changed since this was last asked for. A state that was changed has the next number.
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
