import ControllerCore
import KVBase

/// Turns a total of the active controller into increments of a counter. The total restarts with each term, while the
/// counter lasts as long as the process.
struct TermTotal: Sendable {
    private var last: (term: Term, total: UInt64)?

    /// Returns the growth since the last call.
    mutating func advance(to total: UInt64, in controller: Controller) -> UInt64 {
        defer { last = (controller.term, total) }
        guard let last, last.term == controller.term, last.total <= total else { return total }
        return total - last.total
    }
}
