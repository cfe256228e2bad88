// Who guesses the passwords of operators, and whom that holds up.

import EventLoop
import KVBase
import Testing

@testable import ControllerRuntime

@Suite struct PasswordQueueTests {
    @Test func limitsCountNetworksAndKeepAReserve() throws {
        let queue = PasswordQueue(try EventLoop())
        defer { queue.jobs.close() }
        func admitted(_ host: (Int) -> String) -> Int {
            (1...1_000).count {
                (try? queue.enter(
                    "anna", from: SocketAddress(host: host($0), port: 1), now: .origin))
                    != nil
            }
        }
        #expect(admitted { "2001:db8::\($0)" } == PasswordQueue.waitingPerNetworkMax)
        #expect(
            admitted { "10.0.0.\($0 % 50)" } == PasswordQueue.waitingMax
                - PasswordQueue.waitingPerNetworkMax)
        #expect(admitted { "2001:db8:\($0)::1" } == PasswordQueue.waitingReserve)
    }

    @Test func whoGuessesHoldsUpNobodyElsewhere() throws {
        let queue = PasswordQueue(try EventLoop())
        let guesser = SocketAddress(host: "10.0.0.1", port: 1)
        let other = SocketAddress(host: "10.0.0.2", port: 1)
        let now = Instant.origin
        for _ in 0..<20 {
            _ = try queue.enter("anna", from: guesser, now: now)
            queue.leave("anna", from: guesser, isCorrect: false, now: now)
        }
        #expect(queue.waiting.isEmpty)
        for _ in 0..<PasswordQueue.waitingPerNetworkMax {
            // Nobody is locked out.
            #expect(try queue.enter("anna", from: guesser, now: now) <= .seconds(10))
        }
        #expect(throws: DatabaseError.self) { try queue.enter("bert", from: guesser, now: now) }
        #expect(try queue.enter("anna", from: other, now: now) == .zero)
        queue.leave("anna", from: guesser, isCorrect: nil, now: now)
        _ = try queue.enter("bert", from: guesser, now: now)
        queue.jobs.close()
    }
}
