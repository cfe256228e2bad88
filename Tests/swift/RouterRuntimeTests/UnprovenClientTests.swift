import KVBase
import Testing

@testable import RouterRuntime

@Suite struct UnprovenClientTests {
    private let day: UInt64 = 24 * 3_600 * 1_000

    @Test func tellsThoseOfTheLastDay() {
        var clients = UnauthenticatedClients()
        clients.record("10.0.0.8", "default", at: 1_000)
        clients.record("10.0.0.7", "app\"", at: 2_000)
        clients.record("10.0.0.8", "default", at: 3_000)
        #expect(
            clients.text(at: 4_000) == """
                {"clients":[{"address":"10.0.0.7","user":"app\\"","lastSeen":2000},\
                {"address":"10.0.0.8","user":"default","lastSeen":3000}]}

                """)
        #expect(clients.text(at: 2_000 + day).contains("10.0.0.7") == false)
        #expect(clients.text(at: 3_000 + day) == "{\"clients\":[]}\n")
    }

    @Test func holdsSoManyOnly() {
        var clients = UnauthenticatedClients()
        for number in 0..<11_000 { clients.record("host-\(number)", "u", at: 1) }
        #expect(clients.text(at: 2).split(separator: "{").count == 10_001)
    }
}
