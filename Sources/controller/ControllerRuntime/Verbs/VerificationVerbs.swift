// The call that starts a verification of live tables.

import AdminAPI
import ControllerCore
import KVBase

extension ControllerServer {
    func verifyTables(_ call: APICall<API.VerifyTables>) throws(DatabaseError) {
        submit(.verifyTables(call.request.table), call)
    }
}
