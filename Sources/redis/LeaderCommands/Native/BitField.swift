import KVBase
import RESP
import RedisCommands

/// One GET, SET or INCRBY of BITFIELD or BITFIELD_RO, on an integer of any width at any bit offset of a string.
struct BitField {
    private enum Action {
        case get
        case set(Int64)
        case add(Int64)
    }
    private enum Overflow { case wrap, saturate, fail }

    static let commands: [LeaderCommand] = [
        CommandFamily(.string).command(
            "bitfield", -2, .takes,
            "key [GET type offset] [OVERFLOW WRAP|SAT|FAIL] [SET type offset value] [INCRBY type offset increment]",
            "read and change integers in a string", run: body(mayWrite: true)),
        CommandFamily(.string).command(
            "bitfield_ro", -2, .reads, "key [GET type offset]", "read integers in a string",
            run: body(mayWrite: false)),
    ]

    private let action: Action
    private let overflow: Overflow
    private let isSigned: Bool
    private let bits: Range<Int>

    private static func body(mayWrite: Bool) -> LeaderCommand.Body {
        { (command, evaluation) throws(DatabaseError) in
            let fields = try parse(command)
            let end = fields.filter(\.isWrite).map(\.bits.upperBound).max()
            guard mayWrite || end == nil else {
                throw .invalid("BITFIELD_RO only supports the GET subcommand")
            }
            var string = try BitString(command.bytes(1), in: evaluation.store)
            try string.extend(to: end ?? 0)
            evaluation.reply.array(count: fields.count)
            for field in fields {
                if let number = field.apply(to: &string) {
                    evaluation.reply.integer(number)
                } else {
                    evaluation.reply.null()
                }
            }
            try string.save()
        }
    }

    private static func parse(_ command: ParsedCommand) throws(DatabaseError) -> [BitField] {
        var fields: [BitField] = []
        var (index, overflow) = (2, Overflow.wrap)
        while index < command.count {
            let following = command.count - index - 1
            let isWrite =
                command.argument(index, is: "SET") || command.argument(index, is: "INCRBY")
            if following >= 1, command.argument(index, is: "OVERFLOW") {
                overflow = try Self.overflow(command, index + 1)
                index += 2
            } else if isWrite
                ? following >= 3 : following >= 2 && command.argument(index, is: "GET")
            {
                fields.append(try BitField(command, at: index, overflow))
                index += isWrite ? 4 : 3
            } else {
                throw .syntax
            }
        }
        return fields
    }

    private static func overflow(_ command: ParsedCommand, _ index: Int) throws(DatabaseError)
        -> Overflow
    {
        if command.argument(index, is: "WRAP") { return .wrap }
        if command.argument(index, is: "SAT") { return .saturate }
        guard command.argument(index, is: "FAIL") else {
            throw .invalid("Invalid OVERFLOW type specified")
        }
        return .fail
    }

    private init(_ command: ParsedCommand, at index: Int, _ overflow: Overflow)
        throws(DatabaseError)
    {
        let type = command.text(index + 1)
        isSigned = type.first == "i"
        guard isSigned || type.first == "u", let width = Int(type.dropFirst()),
            (1...(isSigned ? 64 : 63)).contains(width)
        else {
            throw .invalid(
                "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
            )
        }
        let offset = try command.bitOffset(index + 2, fieldWidth: width)
        bits = offset..<offset + width
        self.overflow = overflow
        if command.argument(index, is: "GET") {
            action = .get
        } else {
            let number = try command.canonicalInteger(index + 3)
            action = command.argument(index, is: "SET") ? .set(number) : .add(number)
        }
    }

    private var isWrite: Bool { if case .get = action { false } else { true } }

    /// Runs the subcommand. Returns the old value, or the new one for INCRBY; nil on overflow with FAIL.
    private func apply(to string: inout BitString) -> Int64? {
        let old = wrapped(Int128(string.number(at: bits)))
        let wanted: Int128
        switch action {
        case .get: return old
        // Redis reads a negative value for an unsigned field as a large one.
        case .set(let number):
            wanted = isSigned ? Int128(number) : Int128(UInt64(bitPattern: number))
        case .add(let number): wanted = Int128(old) + Int128(number)
        }
        guard let new = fitted(wanted) else { return nil }
        string.set(UInt64(bitPattern: new), at: bits)
        return if case .set = action { old } else { new }
    }

    private func fitted(_ number: Int128) -> Int64? {
        let greatest = (Int128(1) << (isSigned ? bits.count - 1 : bits.count)) - 1
        let clamped = min(max(number, isSigned ? -greatest - 1 : 0), greatest)
        return switch overflow {
        case .wrap: wrapped(number)
        case .saturate: Int64(clamped)
        case .fail: clamped == number ? Int64(number) : nil
        }
    }

    /// Wraps a number around to the width and signedness of the field.
    private func wrapped(_ number: Int128) -> Int64 {
        let unused = 64 - bits.count
        let high = UInt64(truncatingIfNeeded: number) << unused
        return isSigned ? Int64(bitPattern: high) >> unused : Int64(high >> unused)
    }
}
