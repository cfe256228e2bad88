/// The cluster-wide version of all log, record, frame and file formats. A daemon reads the stored formats of every
/// version. It writes those of the finalized version, which advances once all daemons support the next. Each release
/// with new formats adds a case; released versions are frozen.
public enum FormatVersion: UInt8, Comparable, CaseIterable, Sendable {
    /// The highest format version of release 0.5.
    case seventh = 7
    case eighth = 8

    /// The lowest format version at which daemons run: that of the latest release.
    public static let lowest = FormatVersion.seventh
    /// The highest format version that this program supports.
    public static let highest = FormatVersion.eighth

    /// The two ways to bring a cluster below `lowest` to this program, for error messages.
    public static let upgradeAdvice =
        "Either upgrade to release 0.5 first and run kvctl upgrade finalize, or stop all daemons and "
        + "start the controllers and nodes with upgrade.offline = true (kvctl cluster upgrade --offline)."

    /// Interprets a stored version number. One below `lowest` counts as `lowest`, whose formats include all earlier
    /// ones. Returns nil for a number above `highest`.
    public init?(stored number: UInt8) { self.init(rawValue: max(number, Self.lowest.rawValue)) }

    /// Interprets the finalized version that a controller announces. Throws `.refused` if it is below `lowest`, so that
    /// a daemon neither joins such a cluster nor raises it.
    public init(announced number: UInt8) throws(DatabaseError) {
        guard number >= Self.lowest.rawValue else {
            throw DatabaseError(
                .refused,
                "the cluster is at format version \(number), but \(Product.version) needs "
                    + "\(Self.lowest.rawValue) or higher. \(Self.upgradeAdvice)")
        }
        guard let known = Self(rawValue: number) else {
            throw DatabaseError(.malformed, "protocol error: unknown format version \(number)")
        }
        self = known
    }

    public static func < (a: FormatVersion, b: FormatVersion) -> Bool { a.rawValue < b.rawValue }
}

/// The format versions a daemon supports. Raw numbers, because a newer daemon's may have no case in
/// `FormatVersion`.
public struct FormatVersionRange: Hashable, Sendable {
    public var lowest: UInt8
    public var highest: UInt8

    /// The range of a peer that reports none. It overlaps no range of this program.
    public static let unstated = FormatVersionRange(lowest: 1, highest: 1)

    public init(lowest: UInt8, highest: UInt8) {
        self.lowest = lowest
        self.highest = highest
    }

    /// Returns the range of format versions that this program supports in a cluster at `formatVersion`: from
    /// `formatVersion` up to `FormatVersion.highest`.
    public static func supported(from formatVersion: FormatVersion = .lowest) -> FormatVersionRange
    {
        FormatVersionRange(lowest: formatVersion.rawValue, highest: FormatVersion.highest.rawValue)
    }

    public func overlaps(_ other: FormatVersionRange) -> Bool {
        lowest <= other.highest && other.lowest <= highest
    }
}

/// A stored record of the highest format version that a store may contain. It is written before any data of that
/// version, so that older programs refuse the store. In the metadata, it holds the finalized version.
public struct FormatVersionMarker: Hashable, Sendable {
    /// The metadata key of the record, which the stores of release 0.1 lack.
    public static let key = Bytes("level".utf8)

    public var formatVersion: UInt8
    /// The release version of the program that raised the format version.
    public var version: String

    public init(formatVersion: UInt8, version: String) {
        self.formatVersion = formatVersion
        self.version = version
    }

    /// Decodes a marker. It ignores trailing bytes, which newer programs may add.
    public init(_ bytes: Bytes) throws(DatabaseError) {
        self = try bytes.withRawBytes { (buffer) throws(DatabaseError) in
            var reader = ByteReader(buffer)
            return FormatVersionMarker(
                formatVersion: try reader.readUInt8(), version: try reader.readString())
        }
    }

    public func encode() -> Bytes {
        var writer = ByteWriter()
        writer.write(formatVersion)
        writer.write(version)
        return writer.take()
    }

    /// Whether the marked version is too low for daemons to run at.
    public var isBelowLowest: Bool { formatVersion < FormatVersion.lowest.rawValue }

    /// Returns the marked format version, or `lowest` for an earlier one. Throws `.newer`, which stops a daemon
    /// permanently, if this program does not support it. `location` names the store in that error.
    public func known(in location: String) throws(DatabaseError) -> FormatVersion {
        if let formatVersion = FormatVersion(stored: formatVersion) { return formatVersion }
        throw DatabaseError(
            .newer,
            "\(location) was written at format version \(formatVersion) by \(version); this is"
                + " \(Product.version), which supports format versions up to"
                + " \(FormatVersion.highest.rawValue). Install \(version) or later. Nothing was changed."
        )
    }
}
