// Lets KV.CREATE, KV.DESCRIBE and KV.DROP treat a paged hash of database 0 as the table that it was in release 0.3.

import KVBase
import RESP
import SecurityCore
import ShardCore

/// That release converted a large hash only if its key was a valid table name and had no TTL, so the same holds here.
struct PagedHashTables: SessionComponent {
    /// Gets nil if there is such a hash, and otherwise the error for the client.
    typealias Completion = (ClientSession, DatabaseError?) -> Void

    let session: ClientSession

    func mayExist(_ name: UnsafeRawBufferPointer) -> Bool {
        session.database.hasTables && evaluation.takesHashes && Limits.isValidTableName(name)
    }

    /// For the deferred barrier in `slot`, which fails with `refusal` if there is no such hash.
    func find(
        _ name: Bytes, slot: UInt32, otherwise refusal: DatabaseError,
        _ completion: @escaping Completion
    ) {
        guard name.withUnsafeBytes(mayExist) else { return completion(session, refusal) }
        run("PTTL", on: name, isWrite: false, expecting: -1, slot, refusal, completion)
    }

    /// Like `find`, but also deletes the hash.
    func drop(
        _ name: Bytes, slot: UInt32, otherwise refusal: DatabaseError,
        _ completion: @escaping Completion
    ) {
        find(name, slot: slot, otherwise: refusal) { session, error in
            if let error { return completion(session, error) }
            guard name.withUnsafeBytes({ session.denial(of: .drop, on: $0) == nil }) else {
                return completion(session, .permissionWithdrawn)
            }
            session.pagedHashTables.run(
                "DEL", on: name, isWrite: true, expecting: 1, slot, refusal, completion)
        }
    }

    private func run(
        _ command: String, on name: Bytes, isWrite: Bool, expecting expected: Int64, _ slot: UInt32,
        _ refusal: DatabaseError, _ completion: @escaping Completion
    ) {
        let request = StandaloneProgram.Request(
            command: [Bytes(command.utf8), name], database: .zero, isWrite: isWrite,
            requiresPagedHash: true)
        standalone.run(request, slot: slot) { session, result in
            switch result {
            case .success(let reply):
                let isExpected = (try? RESPReply(parsing: reply)) == .integer(expected)
                completion(session, isExpected ? nil : refusal)
            case .failure(let error):
                completion(session, [.refused, .wrongKind].contains(error.code) ? refusal : error)
            }
        }
    }
}
