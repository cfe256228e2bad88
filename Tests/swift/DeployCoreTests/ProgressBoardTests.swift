import DeployCore
import KVBase
import Testing

@Suite struct ProgressBoardTests {
    @Test func aLogMentionsASlowStepPeriodically() {
        var board = ProgressBoard(hosts: ["db1"], isTerminal: false)
        _ = board.begin("db1", "installing", isLogged: true, now: .origin)
        let seconds = (0..<70 as Range<UInt64>).filter { second in
            board.update("db1", detail: "\(second) %")
            return board.nextFrame(now: .origin + .seconds(second)) != nil
        }
        #expect(seconds == [2, 32, 62])
    }

    @Test func aTerminalHasNoLiveLinesBetweenSteps() {
        var board = ProgressBoard(hosts: ["db1", "db2"], isTerminal: true)
        let ids = ["db2", "db1"].map {
            board.begin($0, "step", isLogged: $0 == "db2", now: .origin)
        }
        let running = board.nextFrame(now: .origin)
        #expect(running?.live.map { $0.prefix(3) } == ["db1", "db2"])
        for id in ids { board.end(id, succeeded: true, now: .origin) }
        let ended = board.nextFrame(now: .origin)
        #expect(ended?.finished.map { $0.prefix(3) } == ["db2"])
        #expect(ended?.live == [])
    }
}
