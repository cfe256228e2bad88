import KVBase
import SecurityCore

/// Tracks TLS probes of other daemons, so that each has at most one, and one that failed is not repeated at once.
final class DialThrottle {
    private static let retryInterval = Nanoseconds.seconds(3)

    private var dialling: Set<Identity> = []
    private var retryAt: [Identity: Instant] = [:]

    var count: Int { dialling.count }

    func mayDial(_ identity: Identity, now: Instant) -> Bool {
        !dialling.contains(identity) && retryAt[identity].map { now >= $0 } ?? true
    }

    func begin(_ identity: Identity) { dialling.insert(identity) }

    func end(_ identity: Identity, succeeded: Bool, now: Instant) {
        dialling.remove(identity)
        retryAt[identity] = succeeded ? nil : now + Self.retryInterval
    }
}
