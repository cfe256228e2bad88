import KVBase

/// The result of parsing one command from a client.
public enum ClientCommand {
    case command(ParsedCommand)
    /// The command was read to its end but not kept. Reply with an error, and continue.
    case oversized(OversizedCommand)
}

/// The arguments of one command, starting with its name. They point into the parser's buffers, and are valid only
/// during the call that provides them.
public struct ParsedCommand {
    struct Argument {
        var offset: Int
        var count: Int
    }

    let base: UnsafeRawPointer
    let arguments: UnsafeBufferPointer<Argument>

    /// The number of arguments, including the name.
    public var count: Int { arguments.count }

    /// The size from the first byte of the name to the last byte of the arguments.
    public var byteCount: Int {
        guard let first = arguments.first, let last = arguments.last else { return 0 }
        return last.offset + last.count - first.offset
    }

    /// The bytes of argument `index`, without a copy.
    public subscript(index: Int) -> UnsafeRawBufferPointer {
        let argument = arguments[index]
        return UnsafeRawBufferPointer(start: base + argument.offset, count: argument.count)
    }

    /// Whether argument `index` is `word`, ignoring the case of ASCII letters. `word` must be in upper case.
    public func argument(_ index: Int, is word: StaticString) -> Bool {
        let argument = self[index]
        guard argument.count == word.utf8CodeUnitCount else { return false }
        let expected = word.utf8Start
        for offset in 0..<argument.count {
            var byte = argument[offset]
            if byte >= 0x61, byte <= 0x7A { byte &-= 0x20 }
            if byte != expected[offset] { return false }
        }
        return true
    }

    /// Parses argument `index` as a decimal integer. Returns nil if it is not one, or does not fit in `Int64`.
    public func integer(_ index: Int) -> Int64? { DecimalNumber.parse(self[index]) }

    /// Returns argument `index` as text, with invalid UTF-8 replaced.
    public func text(_ index: Int) -> String { String(decoding: self[index], as: UTF8.self) }

    /// Argument `index`, copied.
    public func bytes(_ index: Int) -> Bytes { Bytes(self[index]) }
}

extension ParsedCommand {
    /// The same command without its first `count` arguments. Precondition: at least one is left.
    public func dropFirst(_ count: Int) -> ParsedCommand {
        ParsedCommand(base: base, arguments: UnsafeBufferPointer(rebasing: arguments[count...]))
    }
}

/// Describes a command that was skipped because one argument, or the whole command, exceeded `CommandLimits`.
public struct OversizedCommand: Hashable, Sendable {
    /// The argument that went over the limit; 0 is the command's name.
    public let argumentIndex: Int
    /// The size of that argument in bytes, as its RESP header declared it.
    public let argumentBytes: Int
    public let argumentCount: Int

    /// The error for a client whose parser has the default `CommandLimits`.
    public var error: DatabaseError {
        let limits = CommandLimits()
        return DatabaseError(
            .tooLarge,
            argumentBytes > limits.argumentBytesMax
                ? "argument \(argumentIndex) has \(argumentBytes) bytes; keys and values can have"
                    + " at most \(Limits.valueBytesMax) bytes"
                : "command too large: all its arguments together can have at most"
                    + " \(limits.commandBytesMax >> 20) MiB")
    }
}

/// The sizes that a parser accepts.
public struct CommandLimits: Hashable, Sendable {
    /// Most arguments of one command; more is a protocol error.
    public var argumentsMax = 2 * Limits.commandFieldsMax + 16
    /// Longest argument that is kept; a longer one makes the command `oversized`. A little above
    /// the longest value, so that a value just over its limit gets the usual error.
    public var argumentBytesMax = Limits.valueBytesMax + (64 << 10)
    /// Longest argument that is skipped; a longer one is a protocol error.
    public var skippedArgumentBytesMax = 64 << 20
    /// The largest command, in bytes, that is buffered and run; a larger one is skipped and reported as `oversized`.
    public var commandBytesMax = Limits.commandBytesMax
    /// The largest oversized command, in bytes, that is skipped; a larger one is a protocol error.
    public var skippedCommandBytesMax = 4 * Limits.commandBytesMax
    /// The longest inline command, which is the same as in Redis.
    public var inlineBytesMax = 64 << 10

    public init() {}
}
