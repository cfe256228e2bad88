// Commands on the bits of strings, except BITFIELD.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

enum BitCommands {
    private static let string = CommandFamily(.string)

    static let all: [LeaderCommand] = [
        string.command(
            "setbit", 4, .takes, "key offset value",
            "set a bit of a string; returns the previous one",
            run: set),
        string.command("getbit", 3, .reads, "key offset", "return a bit of a string", run: get),
        string.command(
            "bitcount", -2, .reads, "key [start end [BYTE|BIT]]", "count the set bits of a string",
            run: count),
        string.command(
            "bitpos", -3, .reads, "key bit [start [end [BYTE|BIT]]]",
            "return the position of the first set or clear bit", run: position),
        string.command(
            "bitop", -4, .stores, keys: .found(first: 2) { Array(2..<$0.count) },
            "AND|OR|XOR|NOT destination key [key ...]",
            "store a bitwise combination of strings; returns its length", run: combine),
    ]

    private static func set(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let offset = try command.bitOffset(2)
        guard command.argument(3, is: "0") || command.argument(3, is: "1") else {
            throw .invalid("bit is not an integer or out of range")
        }
        var string = try BitString(command.bytes(1), in: evaluation.store)
        evaluation.write(string.number(at: offset..<offset + 1) == 1)
        try string.extend(to: offset + 1)
        string.set(command.argument(3, is: "1") ? 1 : 0, at: offset..<offset + 1)
        try string.save()
    }

    private static func get(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let offset = try command.bitOffset(2)
        let string = try BitString(command.bytes(1), in: evaluation.store)
        evaluation.write(string.number(at: offset..<offset + 1) == 1)
    }

    private static func count(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let string = try BitString(command.bytes(1), in: evaluation.store)
        guard string.exists else { return evaluation.write(0) }
        guard command.count != 3, command.count <= 5 else { throw .syntax }
        let first = command.count > 2 ? try command.int(2) : 0
        let last = command.count > 2 ? try command.int(3) : -1
        guard first >= 0 || last >= 0 || first <= last else { return evaluation.write(0) }
        let bits = bits(first, last, unit: try unit(command, 4), of: string)
        evaluation.write(string.countOnes(in: bits))
    }

    private static func position(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let bit = try command.int(2)
        guard bit == 0 || bit == 1 else { throw .invalid("The bit argument must be 1 or 0.") }
        let string = try BitString(command.bytes(1), in: evaluation.store)
        guard string.exists else { return evaluation.write(-bit) }
        guard command.count <= 6 else { throw .syntax }
        let first = command.count > 3 ? try command.int(3) : 0
        let unit = try unit(command, 5)
        let hasEnd = command.count > 4
        let bits = bits(first, hasEnd ? try command.int(4) : -1, unit: unit, of: string)
        // Without an end, the string counts as followed by zeros.
        let fallback = bit == 0 && !hasEnd && !bits.isEmpty ? bits.upperBound : -1
        let found = string.firstPosition(of: bit == 1, in: bits)
        evaluation.write(found ?? fallback)
    }

    private static func combine(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let isAnd = command.argument(1, is: "AND")
        let isOr = command.argument(1, is: "OR")
        let isNot = command.argument(1, is: "NOT")
        guard isAnd || isOr || isNot || command.argument(1, is: "XOR") else { throw .syntax }
        guard !isNot || command.count == 4 else {
            throw .invalid("BITOP NOT must be called with a single source key.")
        }
        let store = evaluation.store
        var result = try BitString(command.bytes(3), in: store).bytes
        if isNot { result = result.map { ~$0 } }
        for position in 4..<command.count {
            let other = try BitString(command.bytes(position), in: store).bytes
            result += repeatElement(0, count: max(0, other.count - result.count))
            for index in result.indices {
                let (own, byte) = (result[index], index < other.count ? other[index] : 0)
                result[index] = isAnd ? own & byte : isOr ? own | byte : own ^ byte
            }
        }
        let destination = command.bytes(2)
        if try store.value(of: destination) != nil || !result.isEmpty {
            try store.setValue(result.isEmpty ? nil : NewValue(content: result), of: destination)
        }
        evaluation.write(result.count)
    }

    /// Parses an optional `BYTE|BIT` argument, and returns the unit of the range in bits: 8, the default, or 1.
    private static func unit(_ command: ParsedCommand, _ position: Int) throws(DatabaseError) -> Int
    {
        if position >= command.count || command.argument(position, is: "BYTE") { return 8 }
        guard command.argument(position, is: "BIT") else { throw .syntax }
        return 1
    }

    /// The bit range for the inclusive indexes `first` and `last`, which are in units of `unit` bits and count from the
    /// end if negative. Unlike in a list, a `last` before the start of the string means index 0.
    private static func bits(_ first: Int, _ last: Int, unit: Int, of string: BitString) -> Range<
        Int
    > {
        let count = 8 * string.bytes.count / unit
        let range = Range(first: first, last: last < -count ? 0 : last, among: count)
        return range.lowerBound * unit..<range.upperBound * unit
    }
}
