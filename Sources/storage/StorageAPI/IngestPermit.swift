import Synchronization

/// Lets the engine's owner cancel the ingestion of a slice without waiting for its thread. Whatever was written of the
/// slice counts as older than every batch that the owner applies after `revoke`.
public final class IngestPermit: Sendable {
    private let revoked = Atomic<Bool>(false)

    public init() {}

    public var isRevoked: Bool { revoked.load(ordering: .acquiring) }

    public func revoke() { revoked.store(true, ordering: .releasing) }
}
