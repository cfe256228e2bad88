// Schedules no-op log entries (watermarks), which show up to when a backup is complete.

import KVBase

/// Decides when a group must log a watermark: an empty entry that shows up to when its backup is
/// complete. It is polled once a second. Every entry implies that no older one follows, so a group
/// with writes needs none. An idle group gets one, then one a minute.
public struct WatermarkSchedule: Sendable {
    private var last = LogIndex.none
    private var marked = LogIndex.none

    public init() {}

    /// Whether to log a watermark now. `last` is the end of the leader's log. `isFullMinute` is the
    /// same for all groups, so that their watermarks share an object.
    public mutating func isDue(last: LogIndex, isFullMinute: Bool) -> Bool {
        defer { self.last = last }
        guard last == marked ? isFullMinute : last == self.last else { return false }
        marked = last.next()
        return true
    }
}
