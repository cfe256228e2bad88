// The cluster's `copy.rate`, as a node has heard it from the controllers.

import KVBase

public struct ClusterCopyLimit: Sendable {
    private var term = Term.none
    private var bytesPerSecond = IOBudget.unlimited

    public init() {}

    /// Records the cluster's copy rate limit in bytes per second, or nil for no limit, from a controller of `term`.
    /// Does nothing if a limit from a later term was already received.
    public mutating func receive(_ limit: UInt64?, term: Term) {
        guard term >= self.term else { return }
        (self.term, bytesPerSecond) = (term, limit ?? IOBudget.unlimited)
    }

    /// Returns the lower of the cluster's copy rate limit and the node's own, so that neither overrides the other.
    public func combined(withNodeLimit limit: UInt64) -> UInt64 { min(bytesPerSecond, limit) }
}
