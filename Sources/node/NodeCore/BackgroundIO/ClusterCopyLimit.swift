// The cluster's `copy.rate`, as a node has heard it from the controllers.

import KVBase

public struct ClusterCopyLimit: Sendable {
    private var term = Term.none
    private var bytesPerSecond = IOBudget.unlimited

    public init() {}

    /// `limit` is nil if the setting is off. A controller that has been superseded is ignored.
    public mutating func receive(_ limit: UInt64?, term: Term) {
        guard term >= self.term else { return }
        (self.term, bytesPerSecond) = (term, limit ?? IOBudget.unlimited)
    }

    /// The lower limit applies: neither an operator's limit for the cluster nor one for weak hardware is overridden.
    public func combined(withNodeLimit limit: UInt64) -> UInt64 { min(bytesPerSecond, limit) }
}
