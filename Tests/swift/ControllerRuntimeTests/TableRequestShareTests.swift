import ControllerCore
import KVBase
import RPC
import ShardCore
import Testing
import WireProtocol

@testable import ControllerRuntime

@Suite struct TableRequestShareTests {
    /// Returns the error code of a response, or nil for a success.
    private static func readCode(_ reader: inout ByteReader) throws(DatabaseError) -> ErrorCode? {
        _ = try reader.readUInt32()
        let error = try reader.readError()
        return error?.code
    }

    /// Requests are held in a session that does not follow the map yet. Otherwise they stay pending, because the test
    /// drops the core's responses.
    @Test(arguments: [false, true])
    func aUserWhoFillsTheSessionLeavesRoomForOthers(followsMap: Bool) throws {
        let controller = try SingleController()
        let core = controller.core
        let link = try LoopbackLink<ErrorCode?>(
            to: controller, as: Hello(role: .router, cluster: 0, name: "r1"),
            responseKind: .tableResponse, decode: Self.readCode)
        defer { link.close() }
        let limit = ControllerSession.requestsWaitingMax
        /// Submits requests for `user` until one is refused, and returns how many were accepted.
        func fill(for user: String?) -> Int {
            guard let session = link.session else { return 0 }
            session.followsMap = followsMap
            let origin = user.map { RequestOrigin(user: $0, address: "192.0.2.1:1000") }
            for accepted in 0..<limit * 2 {
                let before = session.requestsWaiting + session.held.count
                link.requests.submit(
                    TableRequest.confirmMap, for: origin, token: UInt32(before), of: session)
                if session.requestsWaiting + session.held.count == before { return accepted }
            }
            return limit * 2
        }
        let users: [String?] = ["alice", "bob", nil, "alice"]
        var counts: [Int] = []
        try controller.run([
            { core.isActive && link.session != nil },
            {
                for user in users { counts.append(fill(for: user)) }
                return true
            },
            { link.responses.count == users.count },
        ])
        // The reserve is half of the limit, and each later user gets half of what is left of it.
        let expected: [Int] = [limit, limit / 4, limit / 8, 0]
        #expect(counts == expected)
        let refusals = [ErrorCode?](repeating: ErrorCode.overloaded, count: users.count)
        #expect(link.responses == refusals)
    }
}
