// The parts that kvctl's listings, imports and exports share, each on its own.

import AdminAPI
import ControllerCore
import KVBase
import OperatorClient
import RESP
import Testing

@testable import OperatorCommands

@Suite struct SharedPartTests {
    @Test func aTableAlignsTextLeftAndNumbersRight() {
        let lines = Palette(isOn: false).table([1, 100_000], ["NAME", .number("SIZE")]) {
            ["n\($0)", "\($0)"]
        }
        #expect(lines == ["NAME       SIZE", "n1            1", "n100000  100000"])
    }

    @Test func aRecordPageHasWholeRecordsAndACursor() throws {
        let record = redis("key", "value", "sequencer").map(RESPReply.bulk)
        let page = try #require(RecordPage(.array([.bulk([7]), .array(record)])))
        #expect(page.cursor == [7])
        #expect(page.records.flatMap { [$0.key, $0.value] } == redis("key", "value"))
        #expect(try #require(RecordPage(.array([.null, .array([])]))).cursor == nil)
        #expect(RecordPage(.array([.null, .array(Array(record.prefix(2)))])) == nil)
        let command = RecordPage.command(table: Bytes("t".utf8), to: "b", limit: 5, cursor: nil)
        #expect(command == redis("KV.LIST", "t", "TO", "b", "LIMIT", "5"))
    }

    @Test func aTimerIsDueOncePerInterval() {
        var timer = IntervalTimer(.seconds(60))
        let start = Deadline.now()
        let due = [0, 60, 61, 120].map { timer.isDue(now: start + $0 * 1_000_000_000) }
        #expect(due == [false, true, false, true])
    }

    /// A renamed step would otherwise make kvctl take a finished operation for a failed one.
    @Test func theControllerSendsEveryStepThatClientsKnow() {
        let sent = Set(OperationRecord.Step.allCases.map { "\($0)" })
        #expect(sent.isSuperset(of: OperationView.Step.allCases.map(\.rawValue)))
    }
}
