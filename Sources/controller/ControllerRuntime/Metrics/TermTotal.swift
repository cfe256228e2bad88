import ControllerCore
import KVBase

/// Converts a running total that the active controller keeps into increments of a counter metric. The total restarts
/// with each controller term, while the counter lasts as long as the process.
struct TermTotal: Sendable {
    private var last: (term: Term, total: UInt64)?

    /// Returns how much `total` has grown since the last call, or all of it on the first call or if the total has
    /// restarted.
    mutating func advance(to total: UInt64, in controller: Controller) -> UInt64 {
        defer { last = (controller.term, total) }
        guard let last, last.term == controller.term, last.total <= total else { return total }
        return total - last.total
    }
}
