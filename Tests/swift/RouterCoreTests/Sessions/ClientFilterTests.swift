// Which connections CLIENT LIST and CLIENT KILL find.

import KVBase
import Testing

@testable import RouterCore

@Suite struct ClientFilterTests {
    private func includes(_ options: String, id: UInt64 = 5, age: UInt64 = 60) throws -> Bool {
        try withCommand("CLIENT KILL \(options)") { command in
            try ClientFilter(command, from: 2).includes(
                id: id, user: "default", address: "10.0.0.1:4000", localAddress: "10.0.0.2:6379",
                age: age)
        }
    }

    @Test(arguments: [
        ("ID 5", true), ("ID 4 5", true), ("ID 4 5 TYPE normal", true), ("ID 4", false),
        ("TYPE NORMAL", true), ("TYPE replica", false), ("USER default", true), ("USER me", false),
        ("ADDR 10.0.0.1:4000", true), ("ADDR 10.0.0.1:4001", false), ("LADDR 10.0.0.2:6379", true),
        ("LADDR 10.0.0.1:4000", false), ("MAXAGE 60", true), ("MAXAGE 61", false),
        ("ID 5 MAXAGE 61", false), ("SKIPME no", true), ("", true),
    ])
    func everyOptionHolds(options: String, isFound: Bool) throws {
        #expect(try includes(options) == isFound)
    }

    @Test(arguments: [
        "ID", "ID x", "ID 0", "ID 5 x", "TYPE", "TYPE x", "SKIPME x", "MAXAGE x", "COLOR red",
    ])
    func whatIsWrongIsRefused(options: String) throws {
        #expect(throws: DatabaseError.self) { try includes(options) }
    }

    @Test func whoAsksIsSparedUnlessItSaysOtherwise() throws {
        for (options, isSpared) in [("ID 5", true), ("SKIPME NO", false), ("SKIPME yes", true)] {
            let filter = try withCommand("CLIENT KILL \(options)") {
                try ClientFilter($0, from: 2)
            }
            #expect(filter.skipsAsker == isSpared)
        }
    }
}
