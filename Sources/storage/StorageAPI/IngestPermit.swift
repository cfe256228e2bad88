// Cancels an ingestion without waiting for its thread.

import Synchronization

/// Whatever is written of a slice lies below everything that the engine's owner applies after `revoke`.
public final class IngestPermit: Sendable {
    private let revoked = Atomic<Bool>(false)

    public init() {}

    public var isRevoked: Bool { revoked.load(ordering: .acquiring) }

    public func revoke() { revoked.store(true, ordering: .releasing) }
}
