import KVBase
import SecurityCore

/// Limits TLS connection attempts to other daemons: at most one per daemon at a time, and a pause after a failure.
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
