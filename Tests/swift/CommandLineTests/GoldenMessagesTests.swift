import Foundation
import TestKit
import Testing

@Suite struct GoldenMessagesTests {
    @Test func onlyTheRecordedMessageMatches() {
        let directory = FileManager.default.temporaryDirectory.appending(path: UUID().uuidString)
        defer { try? FileManager.default.removeItem(at: directory) }
        var messages = GoldenMessages(directory: directory, isUpdating: true)
        func matches(_ message: String, _ name: String) -> Bool {
            messages.mismatch(message, name, file: "a/b.txt") == nil
        }
        #expect(matches("one\n\n  two\n", "long") && matches("three", "short"))
        #expect(!matches("four", "short"))
        #expect(!matches("", "empty") && !matches("five", "two\nlines"))

        messages = GoldenMessages(directory: directory, isUpdating: false)
        #expect(matches("one\n\n  two\n", "long") && matches("three", "short"))
        #expect(!matches("one", "long") && !matches("three", "missing"))
    }
}
