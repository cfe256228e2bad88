// Cancels an ingestion without waiting for its thread.

import Synchronization

/// Lets the owner cancel an ingestion. Whatever was written of the slice lies below everything that
/// the owner applies after `revoke`.
public final class IngestPermit: Sendable {
    private let revoked = Atomic<Bool>(false)

    public init() {}

    public var isRevoked: Bool { revoked.load(ordering: .acquiring) }

    public func revoke() { revoked.store(true, ordering: .releasing) }
}
