// Divides the sweep of unused pages into steps that are short enough for the event loop.

import KVBase

/// The budget of one step of the page sweep. Its unit of work is a visit of a collection, or the deletion of a page.
public struct PageSweepStep: Sendable {
    /// The pause between steps while the sweep has no debt (`PageBacklog.debt`).
    public static let interval = Nanoseconds.milliseconds(50)
    /// The pause while it has debt, which only lets the loop take a turn.
    public static let hurriedInterval = Nanoseconds.milliseconds(1)
    static let workRange = 1_024...8_192
    static let timeRange = Nanoseconds.milliseconds(3)...Nanoseconds.milliseconds(12)

    public private(set) var workLeft: Int
    private let end: Instant
    private var hasBegun = false

    /// With debt, the step may take as long as the loop's other work took since `previousEnd`.
    public init(debt: Int, previousEnd: Instant, now: Instant) {
        workLeft = min(max(debt, Self.workRange.lowerBound), Self.workRange.upperBound)
        let share = debt > 0 ? min(now - previousEnd, Self.timeRange.upperBound) : .zero
        end = now + max(share, Self.timeRange.lowerBound)
    }

    /// Whether the step has used up its work or time. It always gets one visit, however slow the disk is.
    public func isOver(at now: Instant) -> Bool { workLeft <= 0 || hasBegun && now > end }

    public mutating func didVisit(deletions: Int = 0) {
        workLeft -= 1 + deletions
        hasBegun = true
    }
}
