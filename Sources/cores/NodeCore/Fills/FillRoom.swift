// Whether the rest of a fill fits on the target's disk.

public struct FillRoom: Sendable {
    public enum Verdict: Sendable { case fits, fitsWithoutOldRecords, doesNotFit }

    /// For the rest of the copy.
    public var neededBytes: UInt64 = 0
    /// Of the file system.
    public var freeBytes: UInt64 = 0
    /// The part of that which the copy must leave alone.
    public var reservedBytes: UInt64 = 0
    /// Free space within the engine's files.
    public var reusableBytes: UInt64 = 0
    /// Of the records that the copy replaces.
    public var oldBytes: UInt64 = 0
    /// Deleting records makes their space reusable, but does not return it to the file system.
    public var engineKeepsSpace = false

    public init() {}

    public var availableBytes: UInt64 { freeBytes - min(freeBytes, reservedBytes) + reusableBytes }

    public var verdict: Verdict {
        if neededBytes <= availableBytes { return .fits }
        var after = self
        if engineKeepsSpace { after.reusableBytes += oldBytes } else { after.freeBytes += oldBytes }
        return neededBytes <= after.availableBytes ? .fitsWithoutOldRecords : .doesNotFit
    }
}
