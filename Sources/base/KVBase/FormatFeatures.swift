/// The format version that each feature needs.
///
/// A gate names its feature, as in `formatVersion >= .witnesses`, so that a search finds all of its
/// uses. It is deleted, with its other side, once `lowest` reaches its version.
extension FormatVersion {
    /// The first format version in which a failed `IF` on a hash that is not a table aborts its whole transaction.
    @inlinable public static var abortingConditions: Self { .eighth }
    /// The first format version in which a transaction can run `KV.PUT` on a hash that cannot get pages.
    @inlinable public static var recordsInHashes: Self { .eighth }
    /// The first format version in which nodes report how many keys have a TTL.
    @inlinable public static var expiryCounts: Self { .eighth }
    /// The first format version in which a stream's consumers have both the time of their last attempt and that of
    /// their last delivery.
    @inlinable public static var consumerActivity: Self { .eighth }
    /// The first format version in which scan cursors have at most 14 digits.
    @inlinable public static var shortCursors: Self { .eighth }
    /// The first format version in which routers mark the retry of a blocked command.
    @inlinable public static var markedRetries: Self { .eighth }
    /// The first format version in which routers report lost messages of committed writes to the pub/sub hub.
    @inlinable public static var lossReports: Self { .eighth }
    /// The first format version in which routers report that colocated tables are still used together, and a new table
    /// can name a partner.
    @inlinable public static var colocationUse: Self { .eighth }
    /// The first format version in which each log entry carries the time against which it checks expiry.
    @inlinable public static var loggedTime: Self { .eighth }
    /// The first format version in which daemons witness how far each other's disks and the metadata have come.
    @inlinable public static var witnesses: Self { .eighth }
    /// The first format version in which the controller compares replicas by itself, and replaces those that differ.
    @inlinable public static var replicaComparisons: Self { .eighth }
    /// The first format version in which a store keeps the records of a range until its disk has their replacement.
    @inlinable public static var retainedRanges: Self { .eighth }
    /// The first format version in which nodes keep copies of the metadata.
    @inlinable public static var metadataCopies: Self { .eighth }
    /// The first format version in which the engine and the replica count of a table can change.
    @inlinable public static var tableAlterations: Self { .eighth }
    /// The first format version in which idle groups sleep, and most heartbeats to the controller leave them out.
    @inlinable public static var sleepingGroups: Self { .eighth }
}
