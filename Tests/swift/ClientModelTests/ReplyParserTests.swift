import Testing

@testable import ClientModel

struct ReplyParserTests {
    @Test func repliesMayBeSplitAnywhere() throws {
        let bytes = Array("+OK\r\n*3\r\n$3\r\na\nb\r\n$-1\r\n:-2\r\n-UNKNOWN why\r\n".utf8)
        for cut in bytes.indices {
            var parser = ReplyParser()
            let replies =
                try parser.receive(Array(bytes[..<cut])) + parser.receive(Array(bytes[cut...]))
            #expect(replies == [.ok, .array([.bulk("a\nb"), .null, .integer(-2)]), .unknown])
        }
    }

    @Test(arguments: ["\n", "+OK\n", "?1\r\n", ":x\r\n", "$1\r\nab\r\n", "*-2\r\n"])
    func malformedRepliesAreViolations(text: String) {
        var parser = ReplyParser()
        #expect(throws: ClientViolation.self) { try parser.receive(Array(text.utf8)) }
    }
}
