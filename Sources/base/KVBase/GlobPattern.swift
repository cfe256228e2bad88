// Patterns of MATCH and KEYS, as Redis has them: `*`, `?`, `[abc]`, `[^a-c]`, `\` before a literal.

/// A glob pattern that matches in one pass over the text, without backtracking.
public struct GlobPattern: Hashable, Sendable {
    /// The most characters that a client's pattern may have from its first wildcard to its last. A character class
    /// counts as one, and `*` as none. The limit keeps the matcher's state, which is updated for each byte of text,
    /// within four machine words.
    public static let wildcardSpanMax = 255

    public let bytes: Bytes
    /// The unescaped literal text before the first wildcard; `tail` is the text after the last.
    private let head: Bytes
    private let tail: Bytes
    private let middle: GlobAutomaton

    /// Compiles a constant or stored pattern, which has no length limit.
    public init(_ bytes: Bytes) { self.init(bytes, GlobSyntax(bytes, spanMax: .max)!) }

    /// Compiles a pattern from a client or operator. Throws if it exceeds `wildcardSpanMax`.
    public init(validating bytes: Bytes) throws(DatabaseError) {
        guard let syntax = GlobSyntax(bytes, spanMax: Self.wildcardSpanMax) else {
            throw DatabaseError(
                .tooLarge,
                "a pattern may have at most \(Self.wildcardSpanMax) characters from its first wildcard to its last"
            )
        }
        self.init(bytes, syntax)
    }

    private init(_ bytes: Bytes, _ syntax: GlobSyntax) {
        self.bytes = bytes
        head = syntax.head
        tail = syntax.tail
        middle = GlobAutomaton(syntax)
    }

    public static func == (a: GlobPattern, b: GlobPattern) -> Bool { a.bytes == b.bytes }
    public func hash(into hasher: inout Hasher) { hasher.combine(bytes) }

    /// The literal prefix that every matching text begins with.
    public var prefix: ArraySlice<UInt8> { bytes.prefix { !"*?[\\".utf8.contains($0) } }

    public func matches(_ text: Bytes) -> Bool {
        text.count >= head.count + tail.count && text.starts(with: head)
            && text.suffix(tail.count).elementsEqual(tail)
            && middle.accepts(text[head.count..<text.count - tail.count])
    }
}

/// A parsed pattern: a literal `head` and `tail`, and the one-byte `elements` and `stars` between them.
private struct GlobSyntax {
    /// A part of a pattern that matches exactly one byte: a literal, `?` or a character class.
    struct Element {
        /// The byte values that the element lists, sorted and disjoint. With `isNegated`, it matches all others.
        var ranges: [ClosedRange<UInt8>]
        var isNegated = false
    }

    private(set) var head: Bytes = []
    private(set) var elements: [Element] = []
    /// For each run of stars, the number of elements before it.
    private(set) var stars: [Int] = []
    private(set) var tail: Bytes = []

    /// Parses `pattern`. Nil if it has more than `spanMax` elements from its first wildcard to its last.
    init?(_ pattern: Bytes, spanMax: Int) {
        var rest = pattern[...]
        while let byte = rest.popFirst() {
            switch byte {
            case UInt8(ascii: "*"):
                guard endLiteral(elementsMax: spanMax) else { return nil }
                if stars.last != elements.count { stars.append(elements.count) }
            case UInt8(ascii: "?"):
                guard endLiteral(elementsMax: spanMax - 1) else { return nil }
                elements.append(Element(ranges: [], isNegated: true))
            case UInt8(ascii: "["):
                guard endLiteral(elementsMax: spanMax - 1) else { return nil }
                elements.append(Self.parseClass(&rest))
            case UInt8(ascii: "\\"): tail.append(rest.popFirst() ?? byte)
            default: tail.append(byte)
            }
        }
    }

    /// Called at a wildcard: moves the literal text collected in `tail` to `head` or `elements`.
    /// Returns false if there would be more than `elementsMax` elements.
    private mutating func endLiteral(elementsMax: Int) -> Bool {
        if elements.isEmpty, stars.isEmpty { swap(&head, &tail) }
        guard elements.count + tail.count <= elementsMax else { return false }
        for byte in tail { elements.append(Element(ranges: [byte...byte])) }
        tail = []
        return true
    }

    /// Consumes a character class from `rest`, which starts after its `[`. Without a `]`, it takes all of `rest`.
    private static func parseClass(_ rest: inout ArraySlice<UInt8>) -> Element {
        var element = Element(ranges: [], isNegated: rest.first == UInt8(ascii: "^"))
        if element.isNegated { rest.removeFirst() }
        // The end of the longest range that starts at each byte; -1 if none does.
        var ends = [Int16](repeating: -1, count: 256)
        while var first = rest.popFirst(), first != UInt8(ascii: "]") {
            var last = first
            if first == UInt8(ascii: "\\"), let escaped = rest.popFirst() {
                (first, last) = (escaped, escaped)
            } else if rest.first == UInt8(ascii: "-"), let end = rest.dropFirst().first,
                end != UInt8(ascii: "]")
            {
                (first, last) = (min(first, end), max(first, end))
                rest.removeFirst(2)
            }
            ends[Int(first)] = max(ends[Int(first)], Int16(last))
        }
        var covered: Int16 = -1
        for (start, end) in ends.enumerated() where end > covered {
            element.ranges.append(UInt8(max(Int16(start), covered + 1))...UInt8(end))
            covered = end
        }
        return element
    }
}

/// A bit-parallel nondeterministic automaton (shift-and). State bit `n` is set if the text so far matches the first
/// `n` elements.
private struct GlobAutomaton: Sendable {
    private let elementCount: Int
    /// The bit set of the states that are followed by a `*` in the pattern, and so stay active on any byte. Each word
    /// holds 64 states.
    private var loops: [UInt64]
    /// The bit set of the states whose element is negated, and so matches the bytes that it does not list.
    private var negated: [UInt64]
    /// For each byte value, the bit set of the states whose pattern element lists that byte.
    private var listed: [UInt64]

    init(_ syntax: GlobSyntax) {
        elementCount = syntax.elements.count
        let words = elementCount / 64 + 1
        loops = [UInt64](repeating: 0, count: words)
        negated = loops
        listed = [UInt64](repeating: 0, count: elementCount == 0 ? 0 : 256 * words)
        for state in syntax.stars { loops[state / 64] |= Self.bit(state) }
        for (state, element) in zip(1..., syntax.elements) {
            if element.isNegated { negated[state / 64] |= Self.bit(state) }
            for byte in element.ranges.joined() {
                listed[Int(byte) * words + state / 64] |= Self.bit(state)
            }
        }
    }

    private static func bit(_ state: Int) -> UInt64 { 1 << UInt64(state % 64) }

    func accepts(_ text: ArraySlice<UInt8>) -> Bool {
        guard elementCount > 0 else { return text.isEmpty || loops[0] != 0 }
        let words = loops.count
        let accepting = Self.bit(elementCount)
        let acceptingAnyRest = loops[words - 1] & accepting
        return withUnsafeTemporaryAllocation(of: UInt64.self, capacity: words) { states in
            states.initialize(repeating: 0)
            states[0] = 1
            for byte in text {
                var carry: UInt64 = 0
                var active: UInt64 = 0
                for word in 0..<words {
                    let old = states[word]
                    let enterable = listed[Int(byte) * words + word] ^ negated[word]
                    let advanced: UInt64 = (old << 1 | carry) & enterable
                    states[word] = advanced | (old & loops[word])
                    carry = old >> 63
                    active |= states[word]
                }
                if active == 0 || states[words - 1] & acceptingAnyRest != 0 { break }
            }
            return states[words - 1] & accepting != 0
        }
    }
}
