// Where `table export` and `keys export` write.

import TestKit
import Testing

@testable import OperatorCommands

@Suite struct ExportDestinationTests {
    @Test func anExistingFileIsReplacedOnlyOnRequest() throws {
        let directory = TemporaryDirectory()
        directory.write("old.csv", [1])
        let old = ExportDestination(directory.path + "/old.csv")
        #expect(throws: Failure.self) { try old.checkOverwrite(isAllowed: false) }
        try old.checkOverwrite(isAllowed: true)
        try ExportDestination(directory.path + "/new.csv").checkOverwrite(isAllowed: false)
    }

    @Test(arguments: [nil, "-", "/dev/null"])
    func aStreamIsNoTarget(argument: String?) throws {
        let destination = ExportDestination(argument)
        #expect(destination.target == nil)
        try destination.checkOverwrite(isAllowed: false)
    }
}
