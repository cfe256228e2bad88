// One change to one value: of a name, of a field of a table, of a field of an inline hash.

import KVBase

/// What becomes of a value's deadline.
public enum Lifetime: Hashable, Sendable {
    /// There is none from now on.
    case dropped
    case kept
    /// So many milliseconds from the time of the update.
    case lasting(UInt64)
    case until(Timestamp)

    func deadline(after old: Timestamp, at time: Timestamp) -> Timestamp {
        switch self {
        case .dropped: .never
        case .kept: old
        case .lasting(let milliseconds): time + milliseconds
        case .until(let moment): moment
        }
    }

    /// It sets a deadline that is not to come: the value goes at once.
    func isOver(at time: Timestamp) -> Bool {
        switch self {
        case .dropped, .kept: false
        case .lasting(let milliseconds): milliseconds == 0
        case .until(let moment): moment <= time
        }
    }
}

/// What an update depends on, and what its answer carries. One that does not hold leaves everything as it was.
public struct UpdateOptions: OptionSet, Hashable, Sendable {
    public var rawValue: UInt8
    public init(rawValue: UInt8) { self.rawValue = rawValue }
    /// There is no value (NX of SET).
    public static let ifAbsent = UpdateOptions(rawValue: 1)
    /// There is one (XX of SET).
    public static let ifPresent = UpdateOptions(rawValue: 2)
    /// The answer carries the value before.
    public static let answersValue = UpdateOptions(rawValue: 4)
    /// NX, XX, GT and LT of EXPIRE: there is no deadline, there is one, the new one is later, it is earlier. No
    /// deadline is later than each.
    public static let ifWithoutDeadline = UpdateOptions(rawValue: 8)
    public static let ifWithDeadline = UpdateOptions(rawValue: 16)
    public static let ifLater = UpdateOptions(rawValue: 32)
    public static let ifEarlier = UpdateOptions(rawValue: 64)

    static let ofPresence: UpdateOptions = [.ifAbsent, .ifPresent]
    static let known: UpdateOptions = [
        .ofPresence, .answersValue, .ifWithoutDeadline, .ifWithDeadline, .ifLater, .ifEarlier,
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

/// Valid as long as the bytes that it was made from.
public struct ValueUpdate {
    public enum Change {
        /// The value stays: for the deadline, or the answer.
        case keep
        case set(UnsafeRawBufferPointer)
        case remove
        /// Nothing counts as 0.
        case add(Int64)
        case addDecimal(DecimalNumber)
        case append(UnsafeRawBufferPointer)
        /// What is missing before `offset` becomes zeros.
        case overwrite(offset: UInt32, UnsafeRawBufferPointer)
    }

    public var change: Change
    public var lifetime: Lifetime
    public var options: UpdateOptions

    /// Without a `lifetime`: `set` drops the deadline, all else keeps it.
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

    /// Without the present value it cannot be applied. Otherwise that only matters to an answer that tells whether
    /// there was one.
    public var needsPresent: Bool {
        switch change {
        case .set: lifetime == .kept || !options.isEmpty
        case .remove: !options.isEmpty
        case .keep, .add, .addDecimal, .append, .overwrite: true
        }
    }

    /// It takes the value away.
    public var removes: Bool {
        if case .remove = change { true } else { false }
    }

    /// Nothing may be left where a value was.
    public var mayRemove: Bool {
        switch lifetime {
        case .dropped, .kept: removes
        case .lasting(let milliseconds): removes || milliseconds == 0
        case .until: true
        }
    }

    /// Makes something of the value's bytes, so that they must be a string's.
    var readsValue: Bool {
        switch change {
        case .keep, .set, .remove: options.contains(.answersValue)
        case .add, .addDecimal, .append, .overwrite: true
        }
    }
}
