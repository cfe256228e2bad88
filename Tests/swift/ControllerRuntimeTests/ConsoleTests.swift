import KVBase
import SecurityCore
import Testing

@testable import AdminHTTP
@testable import ControllerRuntime

@Suite struct ConsoleOriginTests {
    private func status(_ fields: [String: String]) -> Int {
        let sent = ["Host": "10.0.0.1:7301", "Content-Type": "application/json"]
            .merging(fields) { $1 }
        let request = AdminHTTP.AdminRequest(
            method: "POST", path: "/console/call", fields: sent.map { (name: $0, value: $1) })
        return ConsoleOrigin(hosts: ["db-1.example", "10.0.0.1"]).refusal(of: request)?.status
            ?? 200
    }

    @Test(arguments: ["10.0.0.1", "10.0.0.1:7301", "[::1]:7301", "localhost:7301", "DB-1.example"])
    func ownNamesAndAddressesAreHeard(host: String) {
        #expect(status(["Host": host]) == 200)
        #expect(status(["Host": host, "Origin": "https://\(host)"]) == 200)
        #expect(status(["Host": host, "Origin": "https://evil.example"]) == 403)
    }

    @Test(arguments: ["evil.example", "evil.example:7301", "10.0.0.1.evil.example", "", "db-1"])
    func othersAreNot(host: String) {
        #expect(status(["Host": host, "Origin": "http://\(host)"]) == 421)
    }

    @Test func browsersHaveToAskBeforeTheySendJSONElsewhere() {
        #expect(status(["Content-Type": "text/plain"]) == 415)
        #expect(status(["Content-Type": "application/json; charset=utf-8"]) == 200)
        #expect(status(["Sec-Fetch-Site": "cross-site"]) == 403)
        #expect(status(["Sec-Fetch-Site": "same-origin"]) == 200)
    }
}

@Suite struct ConsoleTicketTests {
    private let tickets = ConsoleTickets()
    private let now: UInt64 = 1_800_000_000_000

    private func shown(_ user: String, of cluster: UInt64 = 7) -> String {
        String(
            tickets.cookie(for: user, password: [1], of: cluster, isSecure: true, now: now).prefix {
                $0 != ";"
            })
    }

    private func holder(_ cookies: String?, after hours: UInt64 = 0, passwords: [[UInt8]] = [[1]])
        -> String?
    {
        tickets.holder(in: cookies, of: 7, now: now + hours * 3_600_000) { _ in passwords }?
            .identity.name
    }

    @Test func aTicketNamesItsHolderForHalfADay() {
        let ticket = shown("anna.b-c")
        #expect(holder(ticket) == "anna.b-c")
        #expect(holder("a=b; \(ticket); c=d", after: 11) == "anna.b-c")
        #expect(holder(ticket, after: 12) == nil)
    }

    @Test func aTicketEndsWithItsPassword() {
        #expect(holder(shown("anna"), passwords: [[2], [1]]) == "anna")
        #expect(holder(shown("anna"), passwords: [[2]]) == nil)
        #expect(holder(shown("anna"), passwords: []) == nil)
    }

    @Test func aLogoutIsNeverForgotten() {
        var tickets = tickets
        func isValid() -> Bool {
            tickets.holder(in: shown("anna"), of: 7, now: now) { _ in [[1]] } != nil
        }
        tickets.logOut("bert", since: now)
        tickets.logOut("anna", since: now + 1)
        #expect(isValid())
        tickets.logOut("anna", since: now)
        #expect(!isValid())
        for later in 0...UInt64(ConsoleTickets.logoutsMax) {
            tickets.logOut("anna", since: now + 2 + later)
        }
        #expect(!isValid())
    }

    @Test func aTicketOfTheFutureIsNone() {
        #expect(
            tickets.holder(in: shown("anna"), of: 7, now: now - 3_600_000) { _ in [[1]] } == nil)
    }

    @Test func nobodyElseMakesOne() {
        #expect(holder(nil) == nil)
        #expect(holder(shown("anna").replacing("anna", with: "otto")) == nil)
        #expect(holder(shown("anna").replacing("\(now)", with: "\(now + 1)")) == nil)
        #expect(holder(shown("anna", of: 8)) == nil)
        #expect(ConsoleTickets().holder(in: shown("anna"), of: 7, now: now) { _ in [[1]] } == nil)
        for text in ["", "rangekeeper-0000000000000007=", "rangekeeper-0000000000000007=a.b.c"] {
            #expect(holder(text) == nil)
        }
    }
}
