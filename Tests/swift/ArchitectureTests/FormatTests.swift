import Foundation
import Testing

/// Every form that is written to a disk or to another daemon has a row in `Tests/formats.json`: the level of
/// the cluster from which on it may be written, and what the first release does that meets it.
@Suite struct FormatTests {
    private struct Inventory: Decodable {
        /// Cases, flags and keys, by the type that declares them.
        var values: [String: Values]
        var files: [String: File]
    }

    private struct Values: Decodable {
        var file: String
        var unknown: String
        var since: [String: Int]
    }

    private struct File: Decodable {
        var file: String
        /// What stands in its source, and changes with the version.
        var mark: String
        var unknown: String
        var since: Int
    }

    private func inventory() throws -> Inventory {
        try JSONDecoder().decode(
            Inventory.self, from: Data(try Repository.read("Tests/formats.json").utf8))
    }

    @Test func everyValueHasItsRow() throws {
        let versions = try Repository.read("Sources/base/KVBase/FormatVersion.swift")
        let highest = try #require(
            versions.matches(of: /case \w+ = (\d+)/).compactMap { Int($0.1) }.max())
        for (type, row) in try inventory().values {
            let declared = FormatNames.declared(by: type, in: try Repository.read(row.file))
            #expect(!declared.isEmpty, "\(type) is not in \(row.file)")
            #expect(
                declared == Set(row.since.keys),
                "\(type): give new forms a row in Tests/formats.json")
            #expect(row.since.values.allSatisfy { 1...highest ~= $0 }, "\(type)")
        }
    }

    @Test func everyFileHasItsRow() throws {
        let files = try inventory().files.values
        for row in files {
            #expect(
                try Repository.read(row.file).contains(row.mark),
                "\(row.mark) is not in \(row.file)")
        }
        for path in Repository.swiftFiles(below: "Sources") {
            for magic in try Repository.read(path).matches(of: /"(RK[A-Z]{4}\d\d)"/) {
                #expect(
                    files.contains { $0.mark == magic.1 },
                    "\(magic.1) has no row in Tests/formats.json")
            }
        }
    }

    @Test func namesAreFoundWhereTheyAreDeclared() {
        let source = """
            enum Other { case no }
            public struct Outer {
                public enum Kind: UInt8 {
                    // case comment
                    case first = 1
                    case second(UInt8, at: Int), third
                    indirect case fourth(
                        UInt8, Int)
                    var isFirst: Bool {
                        switch self {
                        case .first: true
                        }
                    }
                }
                static let flag = Outer(rawValue: 1)
                static let bit: UInt32 = 2
                static let key = Bytes("key/".utf8)
                static let other = Mark.key
                static let size = 4
            }
            """
        #expect(
            FormatNames.declared(by: "Outer.Kind", in: source) == [
                "first", "second", "third", "fourth",
            ])
        #expect(FormatNames.declared(by: "Outer", in: source) == ["flag", "bit", "key", "other"])
        #expect(FormatNames.declared(by: "Kind", in: source) == [])
    }
}

/// Reads from source text what a type declares that is written as bytes.
enum FormatNames {
    /// A bit, a flag of an option set, or a key of a store.
    private static var constant: Regex<(Substring, Substring)> {
        /static let (\w+)(?:: UInt(?:8|32) = \d| = (?:\w+\(rawValue:|Bytes\(|\w+\.key))/
    }

    /// Cases of an enum, flags of an option set, bits, and keys of a store. `path` names a type within others
    /// by dots.
    static func declared(by path: String, in text: String) -> Set<String> {
        let source = SourceText(text)
        var lines = source.lines.indices
        for name in path.split(separator: ".") {
            guard let body = body(of: String(name), in: lines, of: source) else { return [] }
            lines = body
        }
        var names: Set<String> = []
        for line in outermost(lines, of: source) {
            let code = source.code[line]
            if let cases = code.firstMatch(of: /^ *(?:indirect )?case ([^.].*)/)?.1 {
                // Without the types of what belongs to a case.
                let plain = cases.replacing(/\([^()]*\)/, with: "").prefix { $0 != "(" }
                for one in plain.split(separator: ",") {
                    if let name = one.firstMatch(of: /\w+/) { names.insert(String(name.0)) }
                }
            } else if let constant = code.firstMatch(of: Self.constant)?.1 {
                names.insert(String(constant))
            }
        }
        return names
    }

    /// The lines between the braces of a type that is declared in `lines`, not deeper.
    private static func body(
        of name: String, in lines: Range<Int>, of source: SourceText
    ) -> Range<Int>? {
        let declaration = outermost(lines, of: source).first { line in
            let words = source.code[line].split { !($0.isLetter || $0.isNumber || $0 == "_") }
            return zip(words, words.dropFirst()).contains {
                ["enum", "struct"].contains($0) && $1 == name
            }
        }
        guard let declaration else { return nil }
        let rest = outermost(declaration + 1..<lines.upperBound, of: source)
        return declaration + 1..<(rest.last ?? lines.upperBound)
    }

    /// The lines that begin outside of all braces and parentheses which `lines` open. The first brace that
    /// closes more than that ends them, and is the last one.
    private static func outermost(_ lines: Range<Int>, of source: SourceText) -> [Int] {
        var depth = 0
        var found: [Int] = []
        for line in lines {
            if depth == 0 { found.append(line) }
            for character in source.code[line] {
                if "{(".contains(character) { depth += 1 }
                if "})".contains(character) { depth -= 1 }
            }
            if depth < 0 { break }
        }
        return found
    }
}
