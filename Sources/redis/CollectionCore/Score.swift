import KVBase

/// The score of a sorted set's member: an IEEE double that is neither NaN nor negative zero. Only leaders do arithmetic
/// on scores; followers store the resulting bytes.
public struct Score: Hashable, Comparable, Sendable {
    public static let zero = Score(integer: 0)
    public static let one = Score(integer: 1)

    private static let signBit: UInt64 = 1 << 63
    /// The most bytes in the text of a number, as in Redis.
    private static let textBytesMax = 5 << 10

    private let number: Double

    public init(integer: Int64) { number = Double(integer) }

    private init?(number: Double) {
        guard !number.isNaN else { return nil }
        self.number = number == 0 ? 0 : number
    }

    /// Parses a score as `strtod` does, but rejects leading space, NaN, overflow, and underflow to zero.
    public init?(_ text: ByteSlice) {
        self.init(rounding: text)
        let digits = text.drop { $0 == UInt8(ascii: "-") || $0 == UInt8(ascii: "+") }
        if number.isInfinite, digits.first.map({ $0 | 0x20 }) != UInt8(ascii: "i") { return nil }
        guard number == 0 else { return }
        let isHexadecimal = digits.dropFirst().first.map { $0 | 0x20 } == UInt8(ascii: "x")
        let exponentMark = UInt8(ascii: isHexadecimal ? "p" : "e")
        let mantissa = digits.prefix { $0 | 0x20 != exponentMark }
        guard mantissa.allSatisfy("0.xX".utf8.contains) else { return nil }
    }

    /// Parses a score range's bound. As in Redis, it accepts leading space and any magnitude; empty text is 0.
    public init?(bound text: ByteSlice) {
        guard !text.isEmpty else {
            self = .zero
            return
        }
        self.init(rounding: text.drop { $0 == 0x20 || (9...13).contains($0) })
    }

    private init?(rounding text: ByteSlice) {
        guard text.count <= Self.textBytesMax, !text.contains(0),
            let number = Double(String(decoding: text, as: UTF8.self))
        else { return nil }
        self.init(number: number)
    }

    /// The shortest text that parses to the same score. Integers below 10^17 have neither point nor exponent.
    public var text: String {
        if abs(number) < 1e17, let integer = Int64(exactly: number) { return String(integer) }
        return number.description
    }

    /// The score, read as seconds, converted to milliseconds and rounded up. Nil on overflow.
    public var milliseconds: Int64? { Int64(exactly: (number * 1_000).rounded(.up)) }

    /// The sum; nil for infinities of opposite sign.
    public func adding(_ other: Score) -> Score? { Score(number: number + other.number) }

    /// The product; nil for infinity times zero.
    public func multiplied(by other: Score) -> Score? { Score(number: number * other.number) }

    public static func < (left: Score, right: Score) -> Bool { left.number < right.number }

    /// The score encoded as an integer that sorts in the same order. It is always below `UInt64.max`.
    var ordered: UInt64 { number < 0 ? ~number.bitPattern : number.bitPattern | Self.signBit }

    init(ordered: UInt64) throws(DatabaseError) {
        let bits = ordered & Self.signBit == 0 ? ~ordered : ordered ^ Self.signBit
        guard let score = Score(number: Double(bitPattern: bits)) else {
            throw .corruptCollection("a score is not a number")
        }
        self = score
    }
}
