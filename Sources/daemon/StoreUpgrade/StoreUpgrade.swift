import KVBase

/// Raises stores below `FormatVersion.lowest` to that version, or refuses them.
///
/// Every format version so far only adds to the earlier ones, and today's protocols continue whatever the former ones
/// left on disk. An upgrade therefore changes version markers and no data, and it can be repeated after a crash.
///
/// It ends rollback and locks out older daemons, so it needs the operator's word that all daemons have been stopped.
public struct StoreUpgrade: Sendable {
    /// The daemon setting by which the operator allows the upgrade.
    public static let setting = "upgrade.offline"
    public static let settingHelp =
        "Raise a store below format version \(lowest) to that version at startup, instead of refusing it. "
        + "Stop all daemons of the cluster first. Afterwards no rollback is possible below that version."

    static let lowest = FormatVersion.lowest.rawValue
    /// The format version of a store without a marker.
    static let unmarked: UInt8 = 1

    private let isAllowed: Bool
    /// The marker of a raised store.
    let marker: FormatVersionMarker

    /// `isAllowed` is the value of `setting`, and `program` is this program's release version.
    public init(isAllowed: Bool, program: String) {
        self.isAllowed = isAllowed
        marker = FormatVersionMarker(formatVersion: Self.lowest, version: program)
    }

    /// Returns the marker that must replace `stored`, or nil if the store needs no upgrade. Throws if it needs one that
    /// is not allowed. `location` names the store in that error.
    public func replacement(
        for stored: FormatVersionMarker?, in location: String
    ) throws(DatabaseError) -> FormatVersionMarker? {
        let formatVersion = stored?.formatVersion ?? Self.unmarked
        guard formatVersion < Self.lowest else { return nil }
        try requirePermission(toRaise: location, from: formatVersion)
        return marker
    }

    /// Throws `.invalidRequest`, with which a daemon exits with code 78, unless the upgrade is allowed.
    func requirePermission(toRaise location: String, from formatVersion: UInt8)
        throws(DatabaseError)
    {
        guard !isAllowed else { return }
        throw DatabaseError(
            .invalidRequest,
            "\(location) is at format version \(formatVersion), but \(marker.version) needs "
                + "\(Self.lowest) or higher. \(FormatVersion.upgradeAdvice) Nothing was changed.")
    }

    /// Returns a warning about the running `nodes` that cannot join restored metadata, which is never below
    /// `FormatVersion.lowest`. Returns nil if all of them can.
    public static func warning(about nodes: [(name: String, formatVersion: UInt8)]) -> String? {
        let old = nodes.filter { $0.formatVersion < lowest }.map(\.name)
        guard !old.isEmpty else { return nil }
        return "the restored metadata is at format version \(lowest) or higher, unlike "
            + "\(old.joined(separator: ", ")): stop all daemons, install this version, and start "
            + "the nodes with \(setting) = true"
    }
}
