// The arguments of commands on values, with the answers of Redis.

import KVBase
import RESP
import Testing
import ValueCore

@testable import RedisCommands

@Suite struct ValueArgumentTests {
    /// An update in words, and an error as Redis writes it.
    private func read(_ text: String) throws -> String {
        try withCommand(text) { definition, command in
            do throws(DatabaseError) {
                switch (definition.operation, definition.target) {
                case (.get, .keys): return "read"
                case (.get(_, let parse), _):
                    return "from \(try parse(command).positions.lowerBound)"
                case (.update(_, let parse), .keys): return words(try parse(command).update)
                case (.update(_, let parse), _):
                    var request = try parse(command)
                    request.update.options.insert(request.condition)
                    return words(request.update) + " from \(request.arguments.lowerBound)"
                default: return "another operation"
                }
            } catch {
                return error.message
            }
        }
    }

    private func words(_ update: ValueUpdate) -> String {
        let options: [(UpdateOptions, String)] = [
            (.ifAbsent, "absent"), (.ifPresent, "present"), (.returnsValue, "answers"),
            (.ifWithoutDeadline, "without"), (.ifWithDeadline, "with"), (.ifLater, "later"),
            (.ifEarlier, "earlier"),
        ]
        let lifetime =
            switch update.lifetime {
            case .dropped: "dropped"
            case .kept: "kept"
            case .lasting(let milliseconds): "for \(milliseconds)"
            case .until(let time): "until \(time.milliseconds)"
            }
        let change =
            switch update.change {
            case .add(let number): "add \(number) "
            case .overwrite(let offset, _): "at \(offset) "
            default: ""
            }
        return change + lifetime
            + options.filter { update.options.contains($0.0) }.map { " \($0.1)" }.joined()
    }

    @Test(arguments: [
        ("SET a 1", "dropped"), ("SET a 1 KEEPTTL", "kept"), ("SET a 1 ex 10", "for 10000"),
        ("SET a 1 PX 10 NX", "for 10 absent"), ("SET a 1 XX EXAT 10", "until 10000 present"),
        ("SET a 1 PXAT 10 GET", "until 10 answers"), ("SET a 1 NX GET", "dropped absent answers"),
        ("SET a 1 NX NX GET GET", "dropped absent answers"), ("SET a 1 EX 1 EX 2", "for 2000"),
        ("SET a 1 EX", "syntax error"), ("SET a 1 NX XX", "syntax error"),
        ("SET a 1 EX 10 PX 10", "syntax error"), ("SET a 1 EX 10 KEEPTTL", "syntax error"),
        ("SET a 1 KEEPTTL EX 10", "syntax error"), ("SET a 1 FOO", "syntax error"),
        ("SET a 1 PERSIST", "syntax error"),
        ("SET a 1 EX x", "value is not an integer or out of range"),
        ("SET a 1 EX 010", "value is not an integer or out of range"),
        ("SET a 1 EX 0", "invalid expire time in 'set' command"),
        ("SET a 1 PXAT -5", "invalid expire time in 'set' command"),
        ("SET a 1 EX 9223372036854775", "invalid expire time in 'set' command"),
        ("SET a 1 PX 9223372036854775807", "invalid expire time in 'set' command"),
        ("SETEX a 5 1", "for 5000"), ("PSETEX a 5 1", "for 5"),
        ("SETEX a 0 1", "invalid expire time in 'setex' command"),
        ("PSETEX a -1 1", "invalid expire time in 'psetex' command"),
        ("GETEX a", "read"), ("GETEX a PERSIST", "dropped answers"),
        ("GETEX a EX 5", "for 5000 answers"), ("GETEX a KEEPTTL", "syntax error"),
        ("GETEX a NX", "syntax error"), ("GETEX a PERSIST EX 10", "syntax error"),
        ("GETEX a EX 0", "invalid expire time in 'getex' command"),
        ("SETRANGE a 7 x", "at 7 kept"), ("SETRANGE a -1 x", "offset is out of range"),
        ("SETRANGE a 99999999999 x", "at 4294967295 kept"),
        ("DECRBY a 5", "add -5 kept"), ("DECRBY a -5", "add 5 kept"),
        ("DECRBY a -9223372036854775808", "decrement would overflow"),
    ])
    func stringsAreWrittenAsInRedis(text: String, expected: String) throws {
        #expect(try read(text) == expected)
    }

    @Test(arguments: [
        ("EXPIRE a 10", "for 10000"), ("EXPIRE a -10", "for 0"),
        ("PEXPIRE a 10 NX", "for 10 without"),
        ("EXPIREAT a 10 XX GT", "until 10000 with later"), ("PEXPIREAT a -5 LT", "until 0 earlier"),
        ("EXPIRE a 10 NX GT", "NX and XX, GT or LT options at the same time are not compatible"),
        ("EXPIRE a 10 GT LT", "GT and LT options at the same time are not compatible"),
        ("EXPIRE a x FOO", "Unsupported option FOO"),
        ("EXPIRE a x", "value is not an integer or out of range"),
        ("EXPIRE a 9223372036854775807", "invalid expire time in 'expire' command"),
        ("EXPIRE a -9223372036854775808", "invalid expire time in 'expire' command"),
        ("PEXPIRE a -9223372036854775808", "for 0"),
        ("PEXPIRE a 9223372036854775807", "invalid expire time in 'pexpire' command"),
        ("HEXPIRE h 10 FIELDS 2 a b", "for 10000 from 5"),
        ("HPEXPIREAT h 10 GT FIELDS 1 a", "until 10 later from 6"),
        ("HEXPIRE h -1 FIELDS 1 a", "invalid expire time, must be >= 0"),
        ("HPEXPIREAT h 70368744177663 FIELDS 1 a", "until 70368744177663 from 5"),
        ("HPEXPIREAT h 70368744177664 FIELDS 1 a", "invalid expire time in 'hpexpireat' command"),
        (
            "HEXPIRE h 10 FOO FIELDS 1 a",
            "Mandatory argument FIELDS is missing or not at the right position"
        ),
        ("HEXPIRE h 10 FIELDS 0 a", "Parameter `numFields` should be greater than 0"),
        ("HEXPIRE h 10 FIELDS 2 a", "The `numfields` parameter must match the number of arguments"),
        ("HGETEX h FIELDS 1 a", "kept answers from 4"),
        ("HGETEX h PERSIST FIELDS 2 a b", "dropped answers from 5"),
        ("HGETEX h EXAT 10 FIELDS 1 a", "until 10000 answers from 6"),
        ("HGETEX h PX -1 FIELDS 1 a", "invalid expire time, must be >= 0"),
        (
            "HGETEX h KEEPTTL FIELDS 1 a",
            "Mandatory argument FIELDS is missing or not at the right position"
        ),
        ("HSETEX h FIELDS 1 a 1", "dropped from 4"),
        ("HSETEX h EX 10 FNX FIELDS 2 a 1 b 2", "for 10000 absent from 7"),
        ("HSETEX h FXX KEEPTTL FIELDS 1 a 1", "kept present from 6"),
        ("HSETEX h FXX FNX FIELDS 1 a 1", "Only one of FXX or FNX arguments can be specified"),
        (
            "HSETEX h PX 1 KEEPTTL FIELDS 1 a 1",
            "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"
        ),
        ("HSETEX h FOO FIELDS 1 a 1", "unknown argument: FOO"),
        ("HSETEX h FNX KEEPTTL FXY PX", "unknown argument: FXY"),
        ("HSETEX h FNX KEEPTTL", "wrong number of arguments for 'hsetex' command"),
        ("HSETEX h FNX FXA", "unknown argument: FXA"), ("HSETEX h FNX EX", "missing expire time"),
        ("HSETEX h FIELDS 0 a 1", "invalid number of fields"),
        ("HSETEX h FIELDS 2 a 1", "wrong number of arguments for 'hsetex' command"),
        ("HTTL h FIELDS 1 a", "from 4"),
        ("HTTL h FIELDS x a", "Number of fields must be a positive integer"),
    ])
    func deadlinesAreReadAsInRedis(text: String, expected: String) throws {
        #expect(try read(text) == expected)
    }

    @Test(arguments: [
        (0, -1, "hello"), (1, 3, "ell"), (-3, -2, "ll"), (3, 1, ""), (5, 9, ""), (-100, -100, "h"),
        (-100, 1, "he"), (0, Int64.max, "hello"), (Int64.min, Int64.max, "hello"), (-1, -3, ""),
        (0, 0, "h"),
    ])
    func aPartOfAValueIsThatOfRedis(first: Int64, last: Int64, part: String) {
        let range = ByteRange(first: first, last: last)
        Bytes("hello".utf8).withUnsafeBytes { #expect(Bytes(range.of($0)) == Bytes(part.utf8)) }
        #expect(range.of(UnsafeRawBufferPointer(start: nil, count: 0)).isEmpty)
    }
}
