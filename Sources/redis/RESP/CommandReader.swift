import KVBase

/// The receiving half of one client connection: parses commands where they lie in the read buffer
/// and keeps only what is left over. Holds at most one command (`CommandLimits.commandBytesMax`)
/// and one read.
public struct CommandReader {
    private var parser: CommandParser
    private var input = InputBuffer()
    private var hasFailed = false

    public init(limits: CommandLimits = CommandLimits()) { parser = CommandParser(limits: limits) }

    /// Bytes that wait for the rest of their command, or for `resume`.
    public var bufferedBytes: Int { input.count }

    /// The memory held for an incomplete command.
    public var unfinishedBytes: Int {
        parser.isWithinCommand ? input.residentBytes + parser.argumentListBytes : 0
    }

    /// A lower bound on the size in bytes of the unfinished command, from the length headers parsed so far.
    public var announcedBytes: Int { parser.announcedBytes }

    /// Frees the buffered input and ignores all further input.
    public mutating func discard() {
        self = CommandReader(limits: parser.limits)
        hasFailed = true
    }

    /// Handles received bytes, and calls `handle` for each complete command. If that returns false, the rest is
    /// buffered for `resume`. `handle` must not use this reader, and its argument is valid only during the call.
    ///
    /// Throws `malformed` with the text to send to the client before closing. The reader accepts no more bytes after that.
    public mutating func receive(
        _ bytes: UnsafeRawBufferPointer, _ handle: (ClientCommand) -> Bool
    ) throws(DatabaseError) {
        guard !hasFailed else { return }
        if input.isEmpty {
            let consumed = try process(bytes, handle)
            if consumed < bytes.count {
                input.append(UnsafeRawBufferPointer(rebasing: bytes[consumed...]))
            }
        } else {
            input.append(bytes)
            try resume(handle)
        }
    }

    /// Continues with the buffered commands, after `handle` returned false.
    public mutating func resume(_ handle: (ClientCommand) -> Bool) throws(DatabaseError) {
        guard !hasFailed, !input.isEmpty else { return }
        // Moved out so that the bytes are not accessed through `self` while it changes.
        var current = InputBuffer()
        swap(&current, &input)
        let consumed = try current.withUnsafeBytes { bytes throws(DatabaseError) in
            try process(bytes, handle)
        }
        current.consume(consumed)
        swap(&current, &input)
    }

    /// Handles the complete commands in the buffer, and returns how many bytes it has consumed.
    private mutating func process(
        _ bytes: UnsafeRawBufferPointer, _ handle: (ClientCommand) -> Bool
    ) throws(DatabaseError) -> Int {
        var offset = 0
        while offset < bytes.count {
            let rest = UnsafeRawBufferPointer(rebasing: bytes[offset...])
            let step: CommandParser.Step
            do throws(DatabaseError) {
                step = try parser.advance(rest)
            } catch {
                hasFailed = true
                throw error
            }
            switch step {
            case .incomplete(let consumed):
                return offset + consumed
            case .nothing(let consumed):
                offset += consumed
            case .oversized(let command, let consumed):
                offset += consumed
                if !handle(.oversized(command)) { return offset }
            case .command(let consumed):
                offset += consumed
                let goesOn = report(rest, handle)
                parser.startNext()
                if !goesOn { return offset }
            }
        }
        return offset
    }

    private func report(_ bytes: UnsafeRawBufferPointer, _ handle: (ClientCommand) -> Bool)
        -> Bool
    {
        parser.arguments.withUnsafeBufferPointer { arguments in
            guard parser.isInline else {
                return handle(
                    .command(ParsedCommand(base: bytes.baseAddress!, arguments: arguments)))
            }
            return parser.inlineBytes.withUnsafeBytes { inline in
                // An inline command may be nothing but empty quotes, without any byte.
                let base = inline.baseAddress ?? bytes.baseAddress!
                return handle(.command(ParsedCommand(base: base, arguments: arguments)))
            }
        }
    }
}
