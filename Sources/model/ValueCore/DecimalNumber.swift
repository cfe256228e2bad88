import KVBase

/// A fixed-point decimal for INCRBYFLOAT, which gives the same result on every processor. It has 17 digits after the
/// point and up to 4,930 before it, which is about the range of Redis's floats.
public struct DecimalNumber: Hashable, Sendable {
    private static let digits = 17
    private static let base: Int64 = 100_000_000_000_000_000
    private static let limbsMax = 1 + 290
    /// The length in bytes of the longest text that Redis accepts as a number.
    private static let textBytesMax = 5_119

    /// Digits in base 10^17, lowest first, starting with the fraction. All have the number's sign,
    /// and the last is not 0.
    private var limbs: [Int64] = []

    /// Whether the value exceeds any finite number, as "inf" or an overflowing sum does.
    var isInfinite: Bool { limbs.count > Self.limbsMax }

    private init(limbs: [Int64]) { self.limbs = limbs }

    /// Parses decimal text, which may have a sign, a point and an exponent, or be "inf". Digits after the 17th decimal
    /// are rounded half to even. Returns nil if `text` is not a number, or is too long or too large.
    init?(_ text: UnsafeRawBufferPointer) {
        guard text.count <= Self.textBytesMax else { return nil }
        var rest = text[...]
        let sign = Self.parseSign(&rest)
        if rest.first.map({ $0 | 0x20 }) == UInt8(ascii: "i") {
            let word = rest.map { $0 | 0x20 }
            guard word == Bytes("inf".utf8) || word == Bytes("infinity".utf8) else { return nil }
            limbs = [Int64](repeating: 0, count: Self.limbsMax) + [sign]
            return
        }
        let whole = Self.parseDigits(&rest)
        let hasPoint = rest.first == UInt8(ascii: ".")
        if hasPoint { rest.removeFirst() }
        let fraction = hasPoint ? Self.parseDigits(&rest) : []
        guard !whole.isEmpty || !fraction.isEmpty, let exponent = Self.parseExponent(&rest),
            rest.isEmpty
        else { return nil }

        let digits = (whole + fraction).drop { $0 == 0 }
        guard !digits.isEmpty else { return }
        // The number of digits before the point.
        let wholeCount = digits.count - fraction.count + exponent
        guard wholeCount <= (Self.limbsMax - 1) * Self.digits else { return nil }
        // Counted from the lowest digit that is kept. Each multiple of 17 ends a limb.
        let places = max(0, wholeCount + Self.digits)
        limbs = [Int64](repeating: 0, count: (places + Self.digits - 1) / Self.digits)
        var limb: Int64 = 0
        for (index, position) in (0..<places).reversed().enumerated() {
            limb *= 10
            if index < digits.count { limb += Int64(digits[digits.startIndex + index]) }
            if position % Self.digits == 0 {
                limbs[position / Self.digits] = limb * sign
                limb = 0
            }
        }
        while limbs.last == 0 { limbs.removeLast() }
        // Digits that begin after the 18th decimal are less than half.
        guard wholeCount + Self.digits >= 0, let next = digits.dropFirst(places).first else {
            return
        }
        let isAboveHalf = next > 5 || digits.dropFirst(places + 1).contains { $0 != 0 }
        let isOdd = (limbs.first ?? 0) % 2 != 0
        if next >= 5, isAboveHalf || isOdd {
            self = self + DecimalNumber(limbs: [sign])
        }
    }

    /// Parses the increment of INCRBYFLOAT, and throws unless it is a finite number. `isField` selects HINCRBYFLOAT's
    /// error message for an infinite increment.
    public init(increment text: UnsafeRawBufferPointer, isField: Bool) throws(DatabaseError) {
        guard let number = DecimalNumber(text) else { throw .notANumber(isField: false) }
        guard !number.isInfinite else {
            throw isField
                ? DatabaseError(.invalidRequest, "value is NaN or Infinity") : .infiniteSum
        }
        self = number
    }

    static func + (left: DecimalNumber, right: DecimalNumber) -> DecimalNumber {
        var (sum, other) = (left.limbs, right.limbs)
        if sum.count < other.count { swap(&sum, &other) }
        for index in other.indices { sum[index] += other[index] }
        let sign: Int64 = (sum.last { $0 != 0 } ?? 0) < 0 ? -1 : 1
        var carry: Int64 = 0
        for index in sum.indices {
            let limb = sum[index] * sign + carry
            carry = limb < 0 ? -1 : limb / base
            sum[index] = (limb - carry * base) * sign
        }
        if carry > 0 { sum.append(carry * sign) }
        while sum.last == 0 { sum.removeLast() }
        return DecimalNumber(limbs: sum)
    }

    /// The decimal text, without insignificant zeros.
    public var text: Bytes {
        func padded(_ limb: Int64) -> String { zeroPadded(limb.magnitude, digits: Self.digits) }
        var text = (limbs.last ?? 0) < 0 ? "-" : ""
        text += limbs.count > 1 ? "\(limbs[limbs.count - 1].magnitude)" : "0"
        for limb in limbs.dropFirst().dropLast().reversed() { text += padded(limb) }
        guard let fraction = limbs.first, fraction != 0 else { return Bytes(text.utf8) }
        var bytes = Bytes((text + "." + padded(fraction)).utf8)
        while bytes.last == UInt8(ascii: "0") { bytes.removeLast() }
        return bytes
    }

    // MARK: Reading

    private typealias Rest = Slice<UnsafeRawBufferPointer>

    private static func parseSign(_ rest: inout Rest) -> Int64 {
        guard let first = rest.first, "+-".utf8.contains(first) else { return 1 }
        rest.removeFirst()
        return first == UInt8(ascii: "-") ? -1 : 1
    }

    /// Consumes leading digits, and returns their values.
    private static func parseDigits(_ rest: inout Rest) -> Bytes {
        let digits = rest.prefix { 0x30...0x39 ~= $0 }
        rest.removeFirst(digits.count)
        return digits.map { $0 - 0x30 }
    }

    /// Consumes an exponent. Returns 0 if there is none, and nil if it has no digits.
    private static func parseExponent(_ rest: inout Rest) -> Int? {
        guard let first = rest.first, first | 0x20 == UInt8(ascii: "e") else { return 0 }
        rest.removeFirst()
        let sign = Int(parseSign(&rest))
        let digits = parseDigits(&rest)
        guard !digits.isEmpty else { return nil }
        // Cap the exponent: any value beyond the longest text's digits has the same effect.
        return sign * digits.reduce(0) { min($0 * 10 + Int($1), 1_000_000) }
    }
}
