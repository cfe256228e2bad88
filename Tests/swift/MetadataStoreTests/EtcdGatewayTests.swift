// Errors of etcd's gateway in each form that its versions have for them: what is asked again,
// where, and what an operator is told. The servers are stand-ins that answer as etcd's
// documentation and sources say.

import Glibc
import HTTPClient
import KVBase
import Synchronization
import TestKit
import Testing

@testable import EtcdMetadata

/// An error as a version of etcd answers it.
struct EtcdRefusal: Sendable, CustomTestStringConvertible {
    var status: String
    var body: String
    var testDescription: String { "\(status): \(body)" }

    init(_ status: String, _ body: String) {
        self.status = status
        self.body = body
    }

    /// Of a call with one answer, in 3.4 and 3.5, and from 3.6 on.
    static func unary(_ status: String, _ code: Int, _ message: String) -> [EtcdRefusal] {
        [
            EtcdRefusal(
                status, #"{"error":"\#(message)","code":\#(code),"message":"\#(message)"}"#),
            EtcdRefusal(status, #"{"code":\#(code),"message":"\#(message)","details":[]}"#),
        ]
    }

    /// The same of a call with a stream of answers, as leases and watches are.
    static func stream(_ status: String, _ code: Int, _ message: String) -> [EtcdRefusal] {
        [
            EtcdRefusal(
                status,
                #"{"error":{"grpc_code":\#(code),"http_code":400,"message":"\#(message)"}}"#),
            EtcdRefusal(
                status, #"{"error":{"code":\#(code),"message":"\#(message)","details":[]}}"#),
        ]
    }
}

/// What a stand-in for etcd knows: the newest token, and how often it was asked for anything else.
private final class Book: Sendable {
    private let state = Mutex((token: 0, asked: 0))
    var asked: Int { state.withLock { $0.asked } }
    var tokens: Int { state.withLock { $0.token } }

    func newToken() -> String {
        state.withLock { state in
            state.token += 1
            return "token-\(state.token)"
        }
    }

    /// Notes a request; whether its token is the newest.
    func take(_ token: String?) -> Bool {
        state.withLock { state in
            state.asked += 1
            return token == "token-\(state.token)"
        }
    }
}

/// Answers keep-alives of leases. `refusal` is the answer to those without the newest token;
/// without `hasUsers`, to all.
private func etcd(
    _ book: Book = Book(), refusal: EtcdRefusal? = nil, hasUsers: Bool = false,
    loginMicros: useconds_t = 0
) -> LoopbackServer {
    LoopbackServer { request, responder in
        if request.line.contains("/auth/authenticate") {
            usleep(loginMicros)
            return responder.respond("200 OK", #"{"header":{},"token":"\#(book.newToken())"}"#)
        }
        let isKnown = book.take(request.header("Authorization"))
        if let refusal, !(hasUsers && isKnown) {
            return responder.respond(refusal.status, refusal.body)
        }
        responder.respond("200 OK", #"{"result":{"header":{},"ID":"7","TTL":"3"}}"# + "\n")
    }
}

@Suite struct EtcdGatewayTests {
    private func gateway(_ endpoints: [String], user: String? = nil) throws -> EtcdGateway {
        var settings = EtcdSettings(endpoints: endpoints, prefix: "r/")
        settings.user = user
        settings.password = user
        settings.totalTimeout = .seconds(2)
        return try EtcdGateway(settings)
    }

    static let passing =
        EtcdRefusal.unary("499 Client Closed", 1, "context canceled")
        + EtcdRefusal.unary("429 Too Many Requests", 8, "etcdserver: too many requests")
        + EtcdRefusal.unary("400 Bad Request", 9, "etcdserver: rpc not supported for learner")
        + EtcdRefusal.stream("400 Bad Request", 9, "etcdserver: rpc not supported for learner")
        + EtcdRefusal.unary("503 Unavailable", 14, "etcdserver: server stopped")
        + EtcdRefusal.stream("503 Unavailable", 14, "etcdserver: no leader")
        + [
            EtcdRefusal("502 Bad Gateway", "<html>no upstream</html>"),
            EtcdRefusal("403 Forbidden", "not from here"),
            EtcdRefusal("421 Misdirected Request", "Host is not whitelisted\n"),
            EtcdRefusal(
                "400 Bad Request",
                "CommonName of client sending a request against gateway will be ignored and not "
                    + "used as expected\n"),
        ]

    /// A member that stops, has too much to do or is a learner is no reason to give up, nor is what stands
    /// before one of them.
    @Test(arguments: passing) func theNextEndpointIsAsked(refusal: EtcdRefusal) throws {
        let (first, second) = (Book(), Book())
        let servers = [etcd(first, refusal: refusal), etcd(second)]
        defer { for server in servers { server.close() } }
        let gateway = try gateway(servers.map(\.url))
        #expect(try gateway.keepAlive(7) == 3)
        #expect(try gateway.keepAlive(7) == 3)
        #expect((first.asked, second.asked) == (1, 2), "and stays in use")
    }

    @Test func aLoginThatTakesLongerThanAnAttemptGetsMoreTime() throws {
        let server = etcd(loginMicros: 600_000)
        defer { server.close() }
        var settings = EtcdSettings(endpoints: [server.url], prefix: "r/")
        (settings.user, settings.password) = ("root", "root")
        (settings.attemptTimeout, settings.totalTimeout) = (.milliseconds(400), .seconds(30))
        #expect(try EtcdGateway(settings).keepAlive(7) == 3)
    }

    static let unproven =
        EtcdRefusal.unary("401 Unauthorized", 16, "etcdserver: invalid auth token")
        + EtcdRefusal.stream("401 Unauthorized", 16, "etcdserver: invalid auth token")
        + EtcdRefusal.unary("400 Bad Request", 3, "etcdserver: revision of auth store is old")
        + EtcdRefusal.stream("400 Bad Request", 3, "etcdserver: revision of auth store is old")
        + [EtcdRefusal("401 Unauthorized", "who are you?")]

    /// Tokens end, and an etcd that was started anew knows none.
    @Test(arguments: unproven) func aTokenThatEndedIsRenewed(refusal: EtcdRefusal) throws {
        let book = Book()
        let server = etcd(book, refusal: refusal, hasUsers: true)
        defer { server.close() }
        let gateway = try gateway([server.url], user: "root")
        #expect(try gateway.keepAlive(7) == 3)
        #expect((book.tokens, book.asked) == (1, 1))
        _ = book.newToken()
        #expect(try gateway.keepAlive(7) == 3)
        #expect((book.tokens, book.asked) == (3, 3))
    }

    @Test(
        arguments: EtcdRefusal.unary("400 Bad Request", 3, "etcdserver: user name is empty")
            + EtcdRefusal.stream("400 Bad Request", 3, "etcdserver: user name is empty")
            + EtcdRefusal.unary("403 Forbidden", 7, "etcdserver: permission denied"))
    func authenticationCanBeEnabledLater(refusal: EtcdRefusal) throws {
        let book = Book()
        let hasAuth = Mutex(false)
        let server = LoopbackServer { request, responder in
            let isEnabled = hasAuth.withLock { $0 }
            if request.line.contains("/auth/authenticate") {
                let token = book.newToken()
                if isEnabled { return responder.respond("200 OK", #"{"token":"\#(token)"}"#) }
                responder.respond(
                    "412 Precondition Failed",
                    #"{"code":9,"message":"etcdserver: authentication is not enabled"}"#)
            } else if isEnabled, !book.take(request.header("Authorization")) {
                responder.respond(refusal.status, refusal.body)
            } else {
                responder.respond("200 OK", #"{"result":{"TTL":"3"}}"#)
            }
        }
        defer { server.close() }
        let gateway = try gateway([server.url], user: "root")
        for logins in 1...2 {
            #expect(try [gateway.keepAlive(7), gateway.keepAlive(7)] == [3, 3])
            #expect(book.tokens == logins)
            hasAuth.withLock { $0 = true }
        }
    }

    @Test func aMissingGatewayIsDiagnosed() throws {
        // A gRPC port does not speak HTTP/1.1.
        let servers = [
            etcd(refusal: EtcdRefusal("404 Not Found", "404 page not found\n")),
            LoopbackServer { _, responder in responder.send("\0\0\0\u{4}\0\0\0\0\0") },
        ]
        defer { for server in servers { server.close() } }
        for server in servers {
            let failure = #expect(throws: EtcdFailure.self) {
                try gateway([server.url]).keepAlive(7, timeout: .milliseconds(90))
            }
            #expect(failure?.message.hasSuffix(EtcdError.gatewayAdvice) == true)
        }
    }

    static let refusals =
        EtcdRefusal.unary("403 Forbidden", 7, "etcdserver: permission denied")
        + EtcdRefusal.stream("403 Forbidden", 7, "etcdserver: permission denied")
        + EtcdRefusal.unary("400 Bad Request", 3, "etcdserver: request is too large")
        + EtcdRefusal.unary(
            "429 Too Many Requests", 8, "etcdserver: mvcc: database space exceeded")

    /// What no member will do is told at once, in etcd's words.
    @Test(arguments: refusals) func aRefusalIsToldAsItIs(refusal: EtcdRefusal) throws {
        let (first, second) = (Book(), Book())
        let servers = [etcd(first, refusal: refusal), etcd(second)]
        defer { for server in servers { server.close() } }
        let gateway = try gateway(servers.map(\.url))
        let failure = #expect(throws: EtcdFailure.self) { try gateway.keepAlive(7) }
        guard case .refused(_, let message) = failure else {
            Issue.record("\(String(describing: failure))")
            return
        }
        let words = ["permission denied", "too large", "space exceeded"]
        #expect(words.contains { refusal.body.contains($0) && message.contains($0) }, "\(message)")
        #expect(message.contains(servers[0].url) && !message.contains("\n"))
        #expect((first.asked, second.asked) == (1, 0))
    }

    /// A watch that ends with an error in the midst of a good answer goes on at another member, or
    /// with a new token.
    @Test(
        arguments: EtcdRefusal.stream("200 OK", 14, "etcdserver: no leader")
            + EtcdRefusal.stream("200 OK", 16, "etcdserver: invalid auth token"))
    func aStreamThatIsRefusedGoesOnElsewhere(refusal: EtcdRefusal) throws {
        let (first, second) = (Book(), Book())
        let servers = [etcd(first, refusal: refusal), etcd(second)]
        defer { for server in servers { server.close() } }
        let gateway = try gateway(servers.map(\.url), user: "root")
        func follow() -> (lines: Int, why: String) {
            let seen = Mutex(0)
            let failure = gateway.stream(EtcdPath.watch, [], abort: HTTPAbort()) {
                (line: EtcdKeepAliveResponse) in
                if line.seconds == 3 { seen.withLock { $0 += 1 } }
                return true
            }
            return (seen.withLock { $0 }, failure.message)
        }
        let refused = follow()
        #expect(refused.lines == 0 && refused.why.contains("etcdserver: "))
        #expect(follow().lines == 1)
        #expect((first.asked, second.asked) == (1, 1))
    }

    /// Etcd's numbers are used as they are only where they can be.
    @Test(arguments: ["9223372036854775807", "18446744073709551615", "-1", "1e30"])
    func aTimeThatNobodyGrantsEndsNothing(seconds: String) throws {
        let server = LoopbackServer { _, responder in
            responder.respond(
                "200 OK", #"{"result":{"ID":"7","TTL":"\#(seconds)"},"ID":"7","TTL":"\#(seconds)"}"#
            )
        }
        defer { server.close() }
        let gateway = try gateway([server.url])
        let granted = (try? gateway.grant(seconds: 3).seconds) ?? 0
        let left = (try? gateway.keepAlive(7)) ?? 0
        // As the session counts it.
        for count in [granted, left] {
            #expect(!count.multipliedReportingOverflow(by: 1_000_000_000).overflow)
        }
    }
}
