// Levels: which forms of log entries, records, frames and files a cluster writes.

/// One number for all forms. Reading never asks for it: a daemon reads every form up to the highest
/// level that it knows. It writes those of the level in force, which rises once every daemon can read
/// the next one's. There is a case for each release with new forms; once released, a level gets nothing
/// more.
public enum Level: UInt8, Comparable, CaseIterable, Sendable {
    /// 0.1, whose daemons know nothing of levels.
    case first = 1
    case second = 2
    case third = 3
    case fourth = 4
    /// 0.3.
    case fifth = 5
    case sixth = 6

    /// The highest that this program knows.
    public static let highest = Level.sixth

    public static func < (a: Level, b: Level) -> Bool { a.rawValue < b.rawValue }
}

/// The levels that a daemon can work at. Numbers, since a newer daemon's are beyond `Level`.
public struct LevelRange: Hashable, Sendable {
    public var lowest: UInt8
    public var highest: UInt8

    /// What a daemon that says nothing can do.
    public static let first = LevelRange(lowest: 1, highest: 1)

    public init(lowest: UInt8, highest: UInt8) {
        self.lowest = lowest
        self.highest = highest
    }

    /// This program in a cluster whose level is `level`: it writes forms that lower ones cannot read.
    public static func own(from level: Level = .first) -> LevelRange {
        LevelRange(lowest: level.rawValue, highest: Level.highest.rawValue)
    }

    public func overlaps(_ other: LevelRange) -> Bool {
        lowest <= other.highest && other.lowest <= highest
    }
}

/// Up to which level there may be forms in a store. It is written before the first of them, so that
/// programs which do not know the level leave the store alone. The metadata's record of the level in
/// force is one too.
public struct LevelMark: Hashable, Sendable {
    /// Of that record. There is none at level 1.
    public static let key = Bytes("level".utf8)

    public var level: UInt8
    /// Of the program that raised the level.
    public var version: String

    public init(level: UInt8, version: String) {
        self.level = level
        self.version = version
    }

    /// Newer programs may have more to say behind it.
    public init(_ bytes: Bytes) throws(DatabaseError) {
        self = try bytes.withRawBytes { (buffer) throws(DatabaseError) in
            var reader = ByteReader(buffer)
            return LevelMark(level: try reader.readUInt8(), version: try reader.readString())
        }
    }

    public func encode() -> Bytes {
        var writer = ByteWriter()
        writer.write(level)
        writer.write(version)
        return writer.take()
    }

    /// The level, for a program that is about to use `place`. Throws `.newer`, with which a daemon ends for
    /// good, when the program does not know it.
    public func known(in place: String) throws(DatabaseError) -> Level {
        if let level = Level(rawValue: level) { return level }
        throw DatabaseError(
            .newer,
            "\(place) was written at format version \(level) by \(version); this is"
                + " \(Product.version), which supports format versions up to"
                + " \(Level.highest.rawValue). Install \(version) or later. Nothing was changed.")
    }
}
