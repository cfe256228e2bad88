// The verbs of `kvctl table colocate`, `release` and `set`.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension ControllerServer {
    func colocateTables(_ call: APICall<API.ColocateTables>) throws(DatabaseError) {
        submit(.colocation(.declare(call.request.names)), call)
    }

    func releaseTables(_ call: APICall<API.ReleaseTables>) throws(DatabaseError) {
        submit(.colocation(.release(call.request.names)), call)
    }

    func setTable(_ call: APICall<API.SetTable>) throws(DatabaseError) {
        let wanted = call.request.transactions
        guard let scope = TransactionScope.allCases.first(where: { $0.description == wanted })
        else {
            throw DatabaseError(.invalidRequest, "the argument transactions must be block or shard")
        }
        submit(.colocation(.setScope(call.request.name, scope)), call)
    }
}
