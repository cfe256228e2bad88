import KVBase

/// How an update changes a value's expiry time.
public enum Lifetime: Hashable, Sendable {
    /// The value no longer expires.
    case dropped
    case kept
    /// The value expires this many milliseconds after the update.
    case lasting(UInt64)
    case until(Timestamp)

    func deadline(after old: Timestamp, at time: Timestamp) -> Timestamp {
        switch self {
        case .dropped: .never
        case .kept: old
        case .lasting(let milliseconds): time + milliseconds
        case .until(let instant): instant
        }
    }

    /// Whether the new expiry time has already passed, which removes the value at once.
    func isOver(at time: Timestamp) -> Bool {
        switch self {
        case .dropped, .kept: false
        case .lasting(let milliseconds): milliseconds == 0
        case .until(let instant): instant <= time
        }
    }
}

/// An update's conditions, and what its response contains. A failed condition changes nothing.
public struct UpdateOptions: OptionSet, Hashable, Sendable {
    public var rawValue: UInt8
    public init(rawValue: UInt8) { self.rawValue = rawValue }
    /// Requires that there is no value (NX of SET).
    public static let ifAbsent = UpdateOptions(rawValue: 1)
    /// Requires that there is a value (XX of SET).
    public static let ifPresent = UpdateOptions(rawValue: 2)
    /// The response contains the previous value.
    public static let returnsValue = UpdateOptions(rawValue: 4)
    /// Requires that the value has no expiry time (NX of EXPIRE). Likewise, `ifWithDeadline` (XX) requires an expiry
    /// time, and `ifLater` (GT) and `ifEarlier` (LT) compare the new expiry time with the old. No expiry counts as
    /// later than any time.
    public static let ifWithoutDeadline = UpdateOptions(rawValue: 8)
    public static let ifWithDeadline = UpdateOptions(rawValue: 16)
    public static let ifLater = UpdateOptions(rawValue: 32)
    public static let ifEarlier = UpdateOptions(rawValue: 64)

    static let ofPresence: UpdateOptions = [.ifAbsent, .ifPresent]
    static let known: UpdateOptions = [
        .ofPresence, .returnsValue, .ifWithoutDeadline, .ifWithDeadline, .ifLater, .ifEarlier,
    ]

    func allow(valueThere isThere: Bool) -> Bool {
        !contains(isThere ? .ifAbsent : .ifPresent)
    }

    func allow(_ deadline: Timestamp, after old: Timestamp) -> Bool {
        !contains(old == .never ? .ifWithDeadline : .ifWithoutDeadline)
            && (!contains(.ifLater) || deadline > old)
            && (!contains(.ifEarlier) || deadline < old)
    }
}

/// An update of the value of a Redis key, a table's field or a hash's field. It must not outlive its source bytes.
public struct ValueUpdate {
    public enum Change {
        /// Keeps the value, in order to change only its expiry time or to return it.
        case keep
        case set(UnsafeRawBufferPointer)
        case remove
        /// Adds to an integer. A missing value counts as 0.
        case add(Int64)
        case addDecimal(DecimalNumber)
        case append(UnsafeRawBufferPointer)
        /// Writes the bytes at `offset`, as SETRANGE does. A shorter value is first padded with
        /// zeros.
        case overwrite(offset: UInt32, UnsafeRawBufferPointer)
    }

    public var change: Change
    public var lifetime: Lifetime
    public var options: UpdateOptions

    /// Creates an update. If `lifetime` is nil, `set` removes the value's expiry time, and all other changes keep it.
    public init(_ change: Change, _ lifetime: Lifetime? = nil, _ options: UpdateOptions = []) {
        self.change = change
        self.options = options
        if let lifetime {
            self.lifetime = lifetime
        } else if case .set = change {
            self.lifetime = .dropped
        } else {
            self.lifetime = .kept
        }
    }

    public var removes: Bool {
        if case .remove = change { true } else { false }
    }

    /// Whether the update can remove an existing value.
    public var mayRemove: Bool {
        switch lifetime {
        case .dropped, .kept: removes
        case .lasting(let milliseconds): removes || milliseconds == 0
        case .until: true
        }
    }

    /// Whether the update interprets the value's bytes, which must then be a string.
    var readsValue: Bool {
        switch change {
        case .keep, .set, .remove: options.contains(.returnsValue)
        case .add, .addDecimal, .append, .overwrite: true
        }
    }
}
