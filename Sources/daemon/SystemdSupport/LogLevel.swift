/// The severity of a log message, highest first. Raw values are syslog's priorities.
public enum LogLevel: UInt8, Sendable, CaseIterable, Comparable {
    /// The program failed at one of its tasks.
    case error = 3
    /// Something is wrong, but the program copes with it.
    case warning = 4
    /// A rare event that an operator should see, such as a leader change or a failed disk.
    case notice = 5
    /// A normal event.
    case info = 6
    /// Detail for developers.
    case debug = 7

    public static func < (left: LogLevel, right: LogLevel) -> Bool {
        left.rawValue < right.rawValue
    }

    public var name: String { "\(self)" }

    public init?(name: some StringProtocol) {
        guard let level = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = level
    }
}
