// Cancels an ingestion without waiting for its thread.

import Synchronization

/// After `revoke`, a slice is either not written, or lies below everything that the engine's owner applies from then on.
public final class IngestPermit: Sendable {
    private let revoked = Atomic<Bool>(false)

    public init() {}

    public var isRevoked: Bool { revoked.load(ordering: .acquiring) }

    public func revoke() { revoked.store(true, ordering: .releasing) }
}
