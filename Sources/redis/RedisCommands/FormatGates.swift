// Format gates of the Redis commands.

import KVBase

extension FormatVersion {
    /// The first format version in which scan cursors have at most 14 digits.
    @inlinable public static var shortCursors: Self { .eighth }
    /// The first format version in which the retry of a blocked `XREAD` marks its IDs.
    @inlinable public static var markedReads: Self { .eighth }
    /// The first format version in which routers report lost messages of committed writes to the pub/sub hub.
    @inlinable public static var lossReports: Self { .eighth }
}
