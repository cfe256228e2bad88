import KVBase

/// Encodes a position among sorted keys as a number that any router can decode. A key may have a mebibyte, so bytes
/// that all keys at that position share are left out, and `ScanPage` restores them from an existing key.
///
/// The number has 14 digits, which is as many as Lua's `tostring` and `cjson` keep. Smaller numbers are the cursors of
/// `CursorTable` and of collections.
struct ScanCursor: Sendable {
    enum Step: Hashable, Sendable {
        case byte(UInt8)
        /// Skips this many bytes, at least one, which all keys with the prefix so far share.
        case shared(Int)
    }

    static let numbers: Range<UInt64> = 10_000_000_000_000..<100_000_000_000_000
    /// The cursors below format version 8, which are the only ones that every daemon understands then.
    static let longNumbers: Range<UInt64> = 1 << 52..<1 << 53

    /// The three alphabets in which a key's bytes are encoded, one symbol per byte: digits, common text characters, and
    /// all bytes. The first is used after a digit and the second after other text; the third stays in use once needed.
    /// Smaller alphabets take fewer bits.
    private static let alphabets: [Bytes] = [
        Bytes("0123456789".utf8),
        Bytes("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_:./ ".utf8),
        Bytes(0...255),
    ]
    /// For each alphabet, the longest `Step.shared` that is encoded as one symbol. These symbols are numbered after the
    /// symbols for bytes, and before the escapes to a longer `shared` step and to the next alphabet.
    private static let shortParts = [0, 8, 0]
    private static let mediumPart: UInt64 = 64
    private static let longPart = UInt64(Limits.keyBytesMax)

    /// The steps appended so far, as a mixed-radix number with the first step least significant. A remainder of zero
    /// marks the end of the steps.
    private var digits: UInt64 = 0
    private var factor: UInt64 = 1
    private var alphabet = 1
    private let range: Range<UInt64>

    init(at version: FormatVersion) {
        range = version >= .shortCursors ? Self.numbers : Self.longNumbers
    }

    /// The cursor as it is sent to clients. It is never zero, which would mean the end of the scan.
    var number: UInt64 { range.lowerBound + digits }

    // MARK: Writing

    /// Appends a step. Returns false if the number overflows, which makes the cursor unusable.
    mutating func append(_ step: Step) -> Bool {
        switch step {
        case .byte(let byte):
            while true {
                let letters = Self.alphabets[alphabet]
                if let position = letters.firstIndex(of: byte) {
                    guard put(UInt64(position) + 1) else { return false }
                    alphabet = Self.alphabet(after: byte, in: alphabet)
                    return true
                }
                guard put(Self.radix(of: alphabet) - 1) else { return false }
                alphabet += 1
            }
        case .shared(let count):
            let short = Self.shortParts[alphabet]
            let first = UInt64(Self.alphabets[alphabet].count)
            if count <= short { return put(first + UInt64(count)) }
            guard put(first + UInt64(short) + 1) else { return false }
            if count < Self.mediumPart { return put(UInt64(count), radix: Self.mediumPart) }
            return put(0, radix: Self.mediumPart) && put(UInt64(count), radix: Self.longPart)
        }
    }

    private mutating func put(_ symbol: UInt64, radix: UInt64? = nil) -> Bool {
        let (value, overflow) = symbol.multipliedReportingOverflow(by: factor)
        guard !overflow, value < range.upperBound - number else { return false }
        digits += value
        let (next, isFull) = factor.multipliedReportingOverflow(
            by: radix ?? Self.radix(of: alphabet))
        factor = isFull ? .max : next
        return true
    }

    // MARK: Reading

    /// Decodes a client's cursor; nil if the number is not in this encoding.
    static func steps(of number: UInt64, at version: FormatVersion) -> [Step]? {
        // Below version 8, a short number may be from the `CursorTable` of an older router.
        var range = ScanCursor(at: version).range
        // A scan goes on through the change of version, unless its cursor may have been rounded to 14 digits.
        if longNumbers.contains(number), !number.isMultiple(of: 100) { range = longNumbers }
        guard range.contains(number) else { return nil }
        var rest = number - range.lowerBound
        func take(_ radix: UInt64) -> Int {
            defer { rest /= radix }
            return Int(rest % radix)
        }
        var steps: [Step] = []
        var alphabet = 1
        while rest > 0 {
            let letters = alphabets[alphabet]
            let symbol = take(radix(of: alphabet))
            // No step begins with zero.
            guard symbol > 0 else { return nil }
            let part = symbol - letters.count
            if part <= 0 {
                let byte = letters[symbol - 1]
                steps.append(.byte(byte))
                alphabet = Self.alphabet(after: byte, in: alphabet)
            } else if part <= shortParts[alphabet] {
                steps.append(.shared(part))
            } else if part == shortParts[alphabet] + 1 {
                let medium = take(mediumPart)
                let count = medium > 0 ? medium : take(longPart)
                guard count > 0 else { return nil }
                steps.append(.shared(count))
            } else {
                alphabet += 1
            }
        }
        return steps
    }

    // MARK: Symbols

    /// The number of symbols in an alphabet: the end, bytes, shared parts and, except in the last, the escape to the next.
    private static func radix(of alphabet: Int) -> UInt64 {
        UInt64(alphabets[alphabet].count + shortParts[alphabet])
            + (alphabet == alphabets.count - 1 ? 2 : 3)
    }

    private static func alphabet(after byte: UInt8, in alphabet: Int) -> Int {
        if alphabet == alphabets.count - 1 { return alphabet }
        return alphabets[0].contains(byte) ? 0 : 1
    }
}
