import KVBase

/// Decides when a group must log a watermark: an empty entry that shows up to when its backup is complete. It is polled
/// once a second. Any write shows the same, so a busy group needs none. A group gets one as soon as it becomes idle,
/// and then one a minute.
public struct WatermarkSchedule: Sendable {
    private var last = LogIndex.none
    private var marked = LogIndex.none

    public init() {}

    /// Whether to log a watermark now. `last` is the end of the leader's log. `isFullMinute` is true once a minute, for
    /// all groups at once, so that their watermarks are uploaded in one object.
    public mutating func isDue(last: LogIndex, isFullMinute: Bool) -> Bool {
        defer { self.last = last }
        guard last == marked ? isFullMinute : last == self.last else { return false }
        marked = last.next()
        return true
    }
}
