import Foundation
import Testing

/// Code branches on codes, reasons and events, so that any message can be reworded.
@Suite struct MessageMatchingTests {
    private static let decoders = ["FrozenText.swift"]

    /// Parts of the lines that may match text.
    private static let exceptions = [
        // Messages of libc, etcd, RocksDB and Redis.
        "strerror(", "contains(unreadable)", #""compacted""#, #""not linked""#, #""Corruption""#,
        #""unknown command""#,
        // Messages of ssh, whose exit status is the same for all failures.
        "diagnostics.contains(",
        // Syntax: a documented Redis error prefix, an HTTP scheme, commands, Markdown, a placeholder name.
        #""TRYAGAIN quota exceeded""#, #""Rangekeeper ""#, #""kvctl "#, #""console changes""#,
        #"!= "table \(id)""#,
        // Only avoids printing a backup object's name twice.
        "error.message.hasPrefix(subject)",
    ]

    @Test func onlyTheFrozenDecodersMatchMessages() throws {
        for path in Repository.swiftFiles(below: "Sources")
        where !Self.decoders.contains(where: path.hasSuffix) {
            let lines = Self.matches(in: try Repository.read(path)).filter { line in
                !Self.exceptions.contains { line.contains($0) }
            }
            #expect(lines == [], "\(path) must use an error code or an event instead")
        }
    }

    @Test(arguments: [
        (#"if text.hasPrefix("\(name) is down") {"#, true), ("error.message.contains(words)", true),
        (#"$0.text.contains(" leads")"#, true), (#"note == "no such table""#, true),
        (#"text.starts(with: "refused ".utf8)"#, true), (#"text.hasPrefix("s3://")"#, false),
        (#"kind == "node" ? "a b" : """#, false), (#"// text == "a b""#, false),
    ])
    func plantedMatchesAreFound(line: String, isMatch: Bool) {
        #expect(Self.matches(in: "let a = 1\n\(line)\n") == (isMatch ? [line] : []))
    }

    /// The lines that search a `message` or `reason`, or compare anything with a literal phrase.
    private static func matches(in source: String) -> [String] {
        let searches = ["contains(", "hasPrefix(", "hasSuffix(", "ange(of: ", "starts(with: "]
        var found: [String] = []
        // A regular expression over all sources takes seconds.
        source.withCString { start in
            func scan(_ needle: String, where isMatch: (String) -> Bool) {
                var next = start
                while let hit = UnsafePointer(strstr(next, needle)) {
                    next = hit + needle.utf8.count
                    guard isMatch(text(from: next, before: "\"\n")) else { continue }
                    var line = hit
                    while line > start, line[-1] != 0x0A { line -= 1 }
                    found.append(text(from: line + Int(strspn(line, " ")), before: "\n"))
                }
            }
            for call in searches + ["== ", "!= "] {
                scan(call + "\"") { $0.contains(" ") && $0.count(where: \.isLowercase) > 1 }
            }
            for receiver in ["message.", "reason."] {
                scan(receiver) { rest in
                    (searches + ["firstRange("]).contains(where: rest.hasPrefix)
                }
            }
        }
        return found.filter { !$0.hasPrefix("//") }
    }

    private static func text(from start: UnsafePointer<CChar>, before stops: String) -> String {
        let bytes = UnsafeRawBufferPointer(start: start, count: Int(strcspn(start, stops)))
        return String(decoding: bytes, as: UTF8.self)
    }
}
