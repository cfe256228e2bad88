// Keeps operations from being sent again after their client has left or lost a permission.
//
// A recalled operation that is with a node gets its response as usual. It fails only once it is held, and so is known to
// have had no effect.

import KVBase
import ShardCore

extension RequestRouter {
    /// Keeps the client's selected transactions, programs and scan pages from being resent. Instead of a retry they
    /// fail with `staleEpoch`, so that their submitter decides whether to build them again.
    mutating func recallPlanned(of client: UInt32, where isSelected: (Destination) -> Bool) {
        for index in pending(of: client)
        where operations[index].code.isPlanned && isSelected(operations[index].destination) {
            operations[index].wantsNewPlan = true
        }
    }

    /// Keeps the client's single-key operations that match `isForbidden` from being resent. Instead of a retry they
    /// fail with `permissionWithdrawn`.
    mutating func recallForbidden(
        of client: UInt32,
        where isForbidden: (Table, _ key: UnsafeRawBufferPointer, _ isWrite: Bool) -> Bool
    ) {
        for index in pending(of: client) where !operations[index].code.isPlanned {
            let operation = operations[index]
            guard let table = map.tables[operation.table],
                withKey(of: UInt32(index), { isForbidden(table, $0, operation.isWrite) })
            else { continue }
            operations[index].isForbidden = true
        }
    }

    private func pending(of client: UInt32) -> [Int] {
        var (indexes, next) = ([Int](), clients[Int(client)].first)
        while next != PendingOperation.none {
            indexes.append(Int(next))
            next = operations[Int(next)].nextOfClient
        }
        return indexes
    }
}

extension DatabaseError {
    /// The retryable error for a request whose user lost a permission while it waited. A retry reveals which
    /// permission.
    static let permissionWithdrawn = DatabaseError(
        .overloaded,
        "the user lost a permission while the request waited, so the request was not applied")
}
