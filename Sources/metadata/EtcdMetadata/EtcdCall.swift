/// One job for the thread that talks to etcd: a request, or a few related ones.
enum EtcdCall: Sendable {
    case load(known: UInt64?)
    /// Reads the head key, which has the newest mutation's number, to learn how far the local copy must catch up.
    case confirm
    /// Reads the head key like `confirm`, and also tests that etcd has space for a write.
    case probe
    case write(EtcdTransaction)
    /// Stores one part of a mutation that is too large for one etcd transaction under a temporary key.
    case stage(EtcdTransaction)
    /// Copies one staged part of a large mutation to the real keys, and records that progress by writing `head`.
    case place(EtcdTransaction, head: EtcdHead)
    case sweep(EtcdTransaction)
    case grant(seconds: UInt64)
    case keepAlive(UInt64)

    /// Whether etcd refuses this call when it is out of space.
    var needsSpace: Bool {
        switch self {
        case .probe, .write, .stage, .place, .grant: true
        case .load, .confirm, .sweep, .keepAlive: false
        }
    }

    func carryOut(
        _ gateway: EtcdGateway, _ layout: EtcdLayout
    ) throws(EtcdFailure) -> EtcdResponse {
        switch self {
        case .load(let known):
            return .image(
                try EtcdImageReader(gateway: gateway, layout: layout, known: known).read())
        case .confirm:
            return .transaction(
                try gateway.transact(EtcdTransaction(success: [.get(key: layout.head)])))
        case .probe:
            // The comparison always fails, because no key has create revision 1. Etcd still checks that it has space
            // for the put.
            return .transaction(
                try gateway.transact(
                    EtcdTransaction(
                        comparisons: [.createRevision(key: layout.head, 1)],
                        success: [
                            .put(
                                key: layout.part(writer: 0, sequence: 0, index: 0), value: [],
                                lease: 0)
                        ], failure: [.get(key: layout.head)])))
        case .write(let transaction), .stage(let transaction), .place(let transaction, _),
            .sweep(let transaction):
            return .transaction(try gateway.transact(transaction))
        case .grant(let seconds): return .lease(try gateway.grant(seconds: seconds).id)
        case .keepAlive(let lease): return .lives(try gateway.keepAlive(lease) > 0)
        }
    }
}

enum EtcdResponse: Sendable {
    case image(EtcdImage)
    case transaction(EtcdTransactionResponse)
    case lease(UInt64)
    case lives(Bool)
}

extension EtcdGateway {
    func transact(
        _ transaction: EtcdTransaction, timeout: Duration? = nil
    ) throws(EtcdFailure) -> EtcdTransactionResponse {
        try call(EtcdPath.transaction, EtcdRequest.transaction(transaction), timeout: timeout)
    }

    /// Creates an etcd lease, and returns its ID and its lifetime, which is at least `seconds`. If the response is
    /// lost, the lease just expires.
    func grant(
        seconds: UInt64, timeout: Duration? = nil
    ) throws(EtcdFailure) -> (id: UInt64, seconds: UInt64) {
        let lease: EtcdLeaseResponse = try call(
            EtcdPath.leaseGrant, EtcdRequest.grant(seconds: seconds), timeout: timeout)
        guard let id = lease.id, let granted = lease.seconds else {
            throw .unavailable("invalid response from etcd: the lease response has no id")
        }
        return (id, granted)
    }

    /// Renews a lease, and returns its remaining seconds, which are zero if it has expired.
    func keepAlive(
        _ lease: UInt64, timeout: Duration? = nil
    ) throws(EtcdFailure) -> UInt64 {
        let lease: EtcdKeepAliveResponse = try call(
            EtcdPath.leaseKeepAlive, EtcdRequest.lease(lease), timeout: timeout)
        return lease.seconds
    }

    /// Revokes a lease. It is no error if the lease has already ended.
    func revoke(_ lease: UInt64, timeout: Duration? = nil) throws(EtcdFailure) {
        do throws(EtcdFailure) {
            let _: EtcdAcknowledgement = try call(
                EtcdPath.leaseRevoke, EtcdRequest.lease(lease), timeout: timeout)
        } catch {
            if case .refused(EtcdFailure.notFound, _) = error { return }
            throw error
        }
    }
}
