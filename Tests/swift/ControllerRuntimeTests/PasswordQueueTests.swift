// Who guesses the passwords of operators, and whom that holds up.

import EventLoop
import KVBase
import Testing

@testable import ControllerRuntime

@Suite struct PasswordQueueTests {
    @Test func limitsCountNetworksAndKeepAReserve() throws {
        let desk = PasswordQueue(try EventLoop())
        defer { desk.jobs.close() }
        func admitted(_ host: (Int) -> String) -> Int {
            (1...1_000).count {
                (try? desk.enter("anna", from: SocketAddress(host: host($0), port: 1), now: .origin))
                    != nil
            }
        }
        #expect(admitted { "2001:db8::\($0)" } == PasswordQueue.waitingThereMax)
        #expect(
            admitted { "10.0.0.\($0 % 50)" } == PasswordQueue.waitingMax
                - PasswordQueue.waitingThereMax)
        #expect(admitted { "2001:db8:\($0)::1" } == PasswordQueue.waitingReserve)
    }

    @Test func whoGuessesHoldsUpNobodyElsewhere() throws {
        let desk = PasswordQueue(try EventLoop())
        let guesser = SocketAddress(host: "10.0.0.1", port: 1)
        let other = SocketAddress(host: "10.0.0.2", port: 1)
        let now = Instant.origin
        for _ in 0..<20 {
            _ = try desk.enter("anna", from: guesser, now: now)
            desk.leave("anna", from: guesser, isRight: false, now: now)
        }
        #expect(desk.waiting.isEmpty)
        for _ in 0..<PasswordQueue.waitingThereMax {
            // Nobody is locked out.
            #expect(try desk.enter("anna", from: guesser, now: now) <= .seconds(10))
        }
        #expect(throws: DatabaseError.self) { try desk.enter("bert", from: guesser, now: now) }
        #expect(try desk.enter("anna", from: other, now: now) == .zero)
        desk.leave("anna", from: guesser, isRight: nil, now: now)
        _ = try desk.enter("bert", from: guesser, now: now)
        desk.jobs.close()
    }
}
