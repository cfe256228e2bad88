import KVBase
import RESP
import ValueCore

/// The unit of an expiry argument: seconds or milliseconds, as a TTL or as a Unix time.
struct ExpiryUnit: Equatable {
    static let seconds = ExpiryUnit(isPointInTime: false, inSeconds: true)
    static let milliseconds = ExpiryUnit(isPointInTime: false, inSeconds: false)
    static let unixSeconds = ExpiryUnit(isPointInTime: true, inSeconds: true)
    static let unixMilliseconds = ExpiryUnit(isPointInTime: true, inSeconds: false)

    /// An upper bound on the current time, in Unix milliseconds, for checking that adding a TTL cannot overflow.
    private static let clockMax: Int64 = 1 << 42

    /// Whether the argument is a Unix time, as opposed to a TTL that counts from now.
    var isPointInTime: Bool
    var inSeconds: Bool

    var argumentName: String { inSeconds ? "seconds" : "milliseconds" }

    /// Converts `count`, in this unit, to a lifetime. Throws if `count` is below `least`, or if the expiry time could
    /// be after `latest` (Unix milliseconds).
    func lifetime(
        _ count: Int64, least: Int64 = .min, latest: Int64 = .max, command name: String
    ) throws(DatabaseError) -> Lifetime {
        let (milliseconds, overflow) = count.multipliedReportingOverflow(by: inSeconds ? 1_000 : 1)
        guard count >= least, !overflow,
            milliseconds <= (isPointInTime ? latest : latest - Self.clockMax)
        else { throw DatabaseError(.invalidRequest, "invalid expire time in '\(name)' command") }
        let number = UInt64(max(0, milliseconds))
        return isPointInTime ? .until(Timestamp(milliseconds: number)) : .lasting(number)
    }
}

extension ParsedCommand {
    func expiryUnit(_ position: Int) -> ExpiryUnit? {
        if argument(position, is: "EX") { return .seconds }
        if argument(position, is: "PX") { return .milliseconds }
        if argument(position, is: "EXAT") { return .unixSeconds }
        return argument(position, is: "PXAT") ? .unixMilliseconds : nil
    }

    func expiryCondition(_ position: Int) -> UpdateOptions? {
        if argument(position, is: "NX") { return .ifWithoutDeadline }
        if argument(position, is: "XX") { return .ifWithDeadline }
        if argument(position, is: "GT") { return .ifLater }
        return argument(position, is: "LT") ? .ifEarlier : nil
    }
}
