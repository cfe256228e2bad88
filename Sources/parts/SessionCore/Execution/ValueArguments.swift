// From the arguments of commands on values to what is to be done, with the forms and the errors of Redis.

import KVBase
import RESP
import ValueCore

/// Reads arguments. What it returns is valid as long as the command.
enum ValueArguments {
    /// Later than any clock, in milliseconds since 1970: what lasts longer than the rest of time is refused.
    private static let clockMax: Int64 = 1 << 42
    /// Deadlines of fields end there.
    private static let fieldMomentMax: Int64 = (1 << 46) - 1

    static func integer(_ command: ParsedCommand, _ place: Int) throws(DatabaseError) -> Int64 {
        guard let number = Int64(canonical: command[place]) else {
            throw DatabaseError(.invalidRequest, "value is not an integer or out of range")
        }
        return number
    }

    // MARK: Strings

    /// SET key value [NX|XX] [GET] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL]
    static func set(_ command: ParsedCommand) throws(DatabaseError) -> ValueUpdate {
        var update = ValueUpdate(.set(command[2]))
        guard command.count > 3 else { return update }
        let options = try readOptions(command, from: 3, isSet: true)
        update.options = options.conditions
        update.lifetime = try options.lifetime(command, "set") ?? .dropped
        return update
    }

    /// GETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST]; nil when nothing is to be changed.
    static func getAndExpire(_ command: ParsedCommand) throws(DatabaseError) -> ValueUpdate? {
        let options = try readOptions(command, from: 2, isSet: false)
        return try options.lifetime(command, "getex").map {
            ValueUpdate(.keep, $0, .answersValue)
        }
    }

    /// SETEX key s value, PSETEX key ms value
    static func setWithLifetime(
        _ command: ParsedCommand, inSeconds: Bool
    ) throws(DatabaseError) -> ValueUpdate {
        let span = Span(isMoment: false, inSeconds: inSeconds)
        let count = try integer(command, 2)
        let lifetime = try span.lifetime(
            count, least: 1, command: inSeconds ? "setex" : "psetex")
        return ValueUpdate(.set(command[3]), lifetime)
    }

    /// SETRANGE key offset value
    static func overwrite(_ command: ParsedCommand) throws(DatabaseError) -> ValueUpdate {
        let offset = try integer(command, 2)
        guard offset >= 0 else { throw DatabaseError(.invalidRequest, "offset is out of range") }
        // Beyond the longest value one is as wrong as another.
        return ValueUpdate(.overwrite(offset: UInt32(clamping: offset), command[3]))
    }

    /// DECRBY key decrement
    static func decrement(_ command: ParsedCommand) throws(DatabaseError) -> ValueUpdate {
        let number = try integer(command, 2)
        guard number != .min else {
            throw DatabaseError(.invalidRequest, "decrement would overflow")
        }
        return ValueUpdate(.add(-number))
    }

    // MARK: Deadlines

    /// EXPIRE key s [NX|XX|GT|LT ...], and its like in milliseconds and of moments.
    static func expire(
        _ command: ParsedCommand, _ span: Span, _ name: String
    ) throws(DatabaseError) -> ValueUpdate {
        var conditions: UpdateOptions = []
        for place in 3..<command.count {
            guard let condition = condition(command, place) else {
                throw DatabaseError(
                    .invalidRequest, "Unsupported option \(command.text(place).prefix(64))")
            }
            conditions.insert(condition)
        }
        let comparisons: UpdateOptions = [.ifLater, .ifEarlier]
        if conditions.contains(.ifWithoutDeadline), conditions != .ifWithoutDeadline {
            throw DatabaseError(
                .invalidRequest,
                "NX and XX, GT or LT options at the same time are not compatible")
        }
        if conditions.isSuperset(of: comparisons) {
            throw DatabaseError(
                .invalidRequest, "GT and LT options at the same time are not compatible")
        }
        let lifetime = try span.lifetime(try integer(command, 2), command: name)
        return ValueUpdate(.keep, lifetime, conditions)
    }

    /// HEXPIRE key s [NX|XX|GT|LT] FIELDS n field ..., and its like. Also where the fields begin.
    static func expireFields(
        _ command: ParsedCommand, _ span: Span, _ name: String
    ) throws(DatabaseError) -> (update: ValueUpdate, start: Int) {
        let lifetime = try fieldLifetime(command, 2, span, name)
        let condition = condition(command, 3)
        let start = try fields(
            command, at: condition == nil ? 3 : 4,
            lack: "Parameter `numFields` should be greater than 0")
        return (ValueUpdate(.keep, lifetime, condition ?? []), start)
    }

    /// HGETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST] FIELDS n field ... Also where the fields begin.
    static func getAndExpireFields(
        _ command: ParsedCommand
    ) throws(DatabaseError) -> (update: ValueUpdate, start: Int) {
        var lifetime = Lifetime.kept
        var place = 2
        if command.argument(place, is: "PERSIST") {
            lifetime = .dropped
            place += 1
        } else if let span = span(command, place) {
            lifetime = try fieldLifetime(command, place + 1, span, "hgetex")
            place += 2
        }
        return (ValueUpdate(.keep, lifetime, .answersValue), try fields(command, at: place))
    }

    /// HSETEX key [FNX|FXX] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL] FIELDS n field value ..., the options in any order.
    /// Also where the fields begin.
    static func setFields(
        _ command: ParsedCommand
    ) throws(DatabaseError) -> (lifetime: Lifetime, conditions: UpdateOptions, start: Int) {
        func refuse(_ message: String) -> DatabaseError { DatabaseError(.invalidRequest, message) }
        var lifetime: Lifetime?
        var conditions: UpdateOptions = []
        var place = 2
        while place < command.count, !command.argument(place, is: "FIELDS") {
            let isAbsent = command.argument(place, is: "FNX")
            if isAbsent || command.argument(place, is: "FXX") {
                guard conditions.isEmpty else {
                    throw refuse("Only one of FXX or FNX arguments can be specified")
                }
                conditions = isAbsent ? .ifAbsent : .ifPresent
                place += 1
                continue
            }
            let span = span(command, place)
            guard span != nil || command.argument(place, is: "KEEPTTL") else {
                throw refuse("unknown argument: \(command.text(place).prefix(64))")
            }
            guard lifetime == nil else {
                throw refuse(
                    "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")
            }
            if let span {
                place += 1
                guard place < command.count else { throw refuse("missing expire time") }
                lifetime = try fieldLifetime(command, place, span, "hsetex")
            } else {
                lifetime = .kept
            }
            place += 1
        }
        let start = place + 2
        guard start < command.count else {
            throw refuse("wrong number of arguments for 'hsetex' command")
        }
        guard let count = Int64(canonical: command[place + 1]), count > 0 else {
            throw refuse("invalid number of fields")
        }
        guard count <= Limits.commandFieldsMax, command.count - start == 2 * Int(count) else {
            throw refuse("wrong number of arguments for 'hsetex' command")
        }
        return (lifetime ?? .dropped, conditions, start)
    }

    private static func fieldLifetime(
        _ command: ParsedCommand, _ place: Int, _ span: Span, _ name: String
    ) throws(DatabaseError) -> Lifetime {
        let count = try integer(command, place)
        guard count >= 0 else {
            throw DatabaseError(.invalidRequest, "invalid expire time, must be >= 0")
        }
        return try span.lifetime(count, latest: fieldMomentMax, command: name)
    }

    /// ... FIELDS n field ..., up to the end. Where the fields begin; `lack`: the error when there are none.
    static func fields(
        _ command: ParsedCommand, at place: Int,
        lack: String = "Number of fields must be a positive integer"
    ) throws(DatabaseError) -> Int {
        guard place + 1 < command.count, command.argument(place, is: "FIELDS") else {
            throw DatabaseError(
                .invalidRequest,
                "Mandatory argument FIELDS is missing or not at the right position")
        }
        guard let count = Int64(canonical: command[place + 1]), count > 0 else {
            throw DatabaseError(.invalidRequest, lack)
        }
        guard count == command.count - place - 2 else {
            throw DatabaseError(
                .invalidRequest,
                "The `numfields` parameter must match the number of arguments")
        }
        return place + 2
    }

    private static func condition(_ command: ParsedCommand, _ place: Int) -> UpdateOptions? {
        if command.argument(place, is: "NX") { return .ifWithoutDeadline }
        if command.argument(place, is: "XX") { return .ifWithDeadline }
        if command.argument(place, is: "GT") { return .ifLater }
        return command.argument(place, is: "LT") ? .ifEarlier : nil
    }

    /// How a number tells a deadline.
    struct Span: Equatable {
        /// Since 1970, not from now on.
        var isMoment: Bool
        var inSeconds: Bool

        /// `latest`: the last moment that there may be.
        fileprivate func lifetime(
            _ count: Int64, least: Int64 = .min, latest: Int64 = .max, command name: String
        ) throws(DatabaseError) -> Lifetime {
            let (milliseconds, isOver) = count.multipliedReportingOverflow(
                by: inSeconds ? 1_000 : 1)
            guard count >= least, !isOver,
                milliseconds <= (isMoment ? latest : latest - ValueArguments.clockMax)
            else {
                throw DatabaseError(
                    .invalidRequest, "invalid expire time in '\(name)' command")
            }
            let number = UInt64(max(0, milliseconds))
            return isMoment ? .until(Timestamp(milliseconds: number)) : .lasting(number)
        }
    }

    // MARK: Options

    private struct Options {
        var conditions: UpdateOptions = []
        /// KEEPTTL or PERSIST.
        var fixed: Lifetime?
        var span: Span?
        /// Of the number that `span` is for.
        var place = 0

        func lifetime(
            _ command: ParsedCommand, _ name: String
        ) throws(DatabaseError) -> Lifetime? {
            guard let span else { return fixed }
            return try span.lifetime(
                try ValueArguments.integer(command, place), least: 1, command: name)
        }
    }

    private static func readOptions(
        _ command: ParsedCommand, from start: Int, isSet: Bool
    ) throws(DatabaseError) -> Options {
        var options = Options()
        var place = start
        while place < command.count {
            if isSet, command.argument(place, is: "NX"), !options.conditions.contains(.ifPresent) {
                options.conditions.insert(.ifAbsent)
            } else if isSet, command.argument(place, is: "XX"),
                !options.conditions.contains(.ifAbsent)
            {
                options.conditions.insert(.ifPresent)
            } else if isSet, command.argument(place, is: "GET") {
                options.conditions.insert(.answersValue)
            } else if options.span == nil, isSet, command.argument(place, is: "KEEPTTL") {
                options.fixed = .kept
            } else if options.span == nil, !isSet, command.argument(place, is: "PERSIST") {
                options.fixed = .dropped
            } else if options.fixed == nil, place + 1 < command.count,
                let span = span(command, place), options.span == nil || options.span == span
            {
                options.span = span
                place += 1
                options.place = place
            } else {
                throw DatabaseError(.invalidRequest, "syntax error")
            }
            place += 1
        }
        return options
    }

    private static func span(_ command: ParsedCommand, _ place: Int) -> Span? {
        if command.argument(place, is: "EX") { return Span(isMoment: false, inSeconds: true) }
        if command.argument(place, is: "PX") { return Span(isMoment: false, inSeconds: false) }
        if command.argument(place, is: "EXAT") { return Span(isMoment: true, inSeconds: true) }
        return command.argument(place, is: "PXAT") ? Span(isMoment: true, inSeconds: false) : nil
    }
}

/// The part of a value that GETRANGE names: both ends are in it, and count from the end when negative.
struct ByteRange: Equatable {
    var first: Int64
    var last: Int64

    func of(_ bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        let count = Int64(bytes.count)
        let start = max(0, first < 0 ? count + first : first)
        let end = min(count - 1, last < 0 ? max(0, count + last) : last) + 1
        guard start < end, first >= 0 || last >= 0 || first <= last else {
            return UnsafeRawBufferPointer(start: nil, count: 0)
        }
        return UnsafeRawBufferPointer(rebasing: bytes[Int(start)..<Int(end)])
    }
}
