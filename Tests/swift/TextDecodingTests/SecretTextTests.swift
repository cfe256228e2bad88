import KVBase
import Testing
import TextDecoding

struct SecretTextTests {
    @Test(arguments: ["", "\n", "\r\n", "\r", "\n\n", "\r\n \t\r\n"], ["", "\u{FEFF}"])
    func theEndsOfTheFileAreNoPartOfTheSecret(end: String, mark: String) throws {
        #expect(try SecretText.line(of: Bytes("\(mark)#a \"ü\"\(end)".utf8)) == "#a \"ü\"")
    }

    @Test(arguments: [
        ("", SecretText.Problem.empty), (" \r\n\n", .empty), ("a\nb", .severalLines),
        ("\na", .severalLines), ("a \n", .surroundingSpace), ("\u{A0}a", .surroundingSpace),
        ("a\0b\0", .notText),
    ])
    func doubtfulFilesAreRefused(text: String, problem: SecretText.Problem) {
        #expect(throws: problem) { try SecretText.line(of: Bytes(text.utf8)) }
    }

    @Test func keyFilesKeepTheirLineNumbers() throws {
        #expect(try SecretText.lines(of: Bytes("a\r\n\r\nb\n\n".utf8)) == ["a", "", "b"])
    }
}
