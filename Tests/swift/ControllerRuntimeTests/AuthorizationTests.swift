import AdminAPI
import KVBase
import RPC
import SecurityCore
import Testing

@testable import ControllerRuntime

@Suite struct AuthorizationTests {
    @Test func aCallNeedsTheRoleOfItsEndpoint() {
        let state = SecurityState(users: [User(name: "anna", role: .viewer)])
        func refusal(_ endpoint: Endpoint, _ kind: Identity.Kind, _ name: String) -> ErrorCode? {
            state.refusal(of: endpoint, to: .peer(.member(Identity(kind, name))))?.code
        }
        #expect(refusal(API.ListAudit.endpoint, .user, "anna") == nil)
        #expect(refusal(API.SetSetting.endpoint, .user, "anna") == .refused)
        #expect(refusal(API.ListAudit.endpoint, .user, "bert") == .unauthenticated)
        #expect(refusal(API.SetSetting.endpoint, .node, "n1") == .refused)
    }
}
