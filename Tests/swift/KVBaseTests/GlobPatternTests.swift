// The pattern automaton against the definition of a match, and its limit.

import KVBase
import Testing

@Suite struct GlobPatternTests {
    /// Pattern text, and the characters of `ab*` that it matches; nil for a star.
    private typealias Token = (text: String, members: String?)

    private static let tokens: [Token] = [
        ("*", nil), ("*", nil), ("a", "a"), ("b", "b"), ("?", "ab*"), ("\\*", "*"), ("[ab]", "ab"),
        ("[^a]", "b*"), ("[b-a]", "ab"), ("[*-aa-b]", "ab*"), ("[a-]", "a"), ("[]", ""),
    ]

    private func matches(_ tokens: ArraySlice<Token>, _ text: ArraySlice<UInt8>) -> Bool {
        guard let token = tokens.first else { return text.isEmpty }
        guard let members = token.members else {
            return (0...text.count).contains { matches(tokens.dropFirst(), text.dropFirst($0)) }
        }
        guard let byte = text.first, members.utf8.contains(byte) else { return false }
        return matches(tokens.dropFirst(), text.dropFirst())
    }

    private func pattern(_ text: String) throws -> GlobPattern {
        try GlobPattern(validating: Bytes(text.utf8))
    }

    @Test func agreesWithTheDefinition() throws {
        var random = SeededRandom(seed: 1)
        for round in 0..<2_000 {
            let tokens = (0..<round % 7).map { _ in Self.tokens.randomElement(using: &random)! }
            let source = tokens.map(\.text).joined()
            let compiled = try pattern(source)
            for length in 0..<8 {
                let text = (0..<length).map { _ in "ab*".utf8.randomElement(using: &random)! }
                #expect(
                    compiled.matches(text) == matches(tokens[...], text[...]), "\(source) \(text)")
            }
        }
    }

    @Test(arguments: [63, 64, 65, 128, 255])
    func statesCrossWordBoundaries(length: Int) throws {
        let run = String(repeating: "a", count: length - 1)
        let compiled = try pattern("*\(run)b*")
        #expect(compiled.matches(Bytes("xaa\(run)bx".utf8)))
        #expect(!compiled.matches(Bytes("\(run)x\(run.dropLast())bx".utf8)))
    }

    @Test func onlyThePartBetweenWildcardsIsLimited() throws {
        let long = String(repeating: "a", count: GlobPattern.wildcardSpanMax + 1)
        #expect(try pattern("\(long)*\(long)").matches(Bytes((long + long).utf8)))
        for text in ["*\(long)*", String(repeating: "?", count: long.count)] {
            #expect(throws: DatabaseError.self) { try pattern(text) }
            #expect(GlobPattern(Bytes(text.utf8)).matches(Bytes(long.utf8)), "a stored rule")
        }
    }
}
