import KVBase
import RESP
import SecurityCore
import ShardCore

/// Lets KV.CREATE, KV.DESCRIBE and KV.DROP treat a paged hash of database 0 as a table, for compatibility with release
/// 0.3, in which a large hash became a table.
///
/// That release converted a large hash only if its key was a valid table name and had no TTL, so only such a hash
/// counts as a table here.
final class PagedHashTables {
    /// A handler that receives nil if the key is a paged hash that counts as a table, and otherwise the error for the
    /// client.
    typealias Completion = (DatabaseError?) -> Void

    private let connection: Connection
    private let keyspace: Keyspace
    private let evaluation: EvaluationPolicy
    private let standalone: StandaloneProgram

    init(
        _ connection: Connection, _ keyspace: Keyspace, _ evaluation: EvaluationPolicy,
        _ standalone: StandaloneProgram
    ) {
        (self.connection, self.keyspace, self.evaluation) = (connection, keyspace, evaluation)
        self.standalone = standalone
    }

    func mayExist(_ name: UnsafeRawBufferPointer) -> Bool {
        keyspace.database.hasTables && evaluation.canReadPages && Limits.isValidTableName(name)
    }

    /// Checks that `name` is a paged hash with a valid table name and no TTL, for the command that runs alone in
    /// `slot`. `completion` gets nil if so, `refusal` if not, or the error of the lookup.
    func find(
        _ name: Bytes, slot: UInt32, otherwise refusal: DatabaseError,
        _ completion: @escaping Completion
    ) {
        guard name.withUnsafeBytes(mayExist) else { return completion(refusal) }
        run("PTTL", on: name, isWrite: false, expecting: -1, slot, refusal, completion)
    }

    /// Deletes the paged hash `name` if it counts as a table, as `find` checks. `completion` gets nil once it is
    /// deleted, `refusal` if there is no such hash, or any other error.
    func drop(
        _ name: Bytes, slot: UInt32, otherwise refusal: DatabaseError,
        _ completion: @escaping Completion
    ) {
        find(name, slot: slot, otherwise: refusal) { [unowned self] error in
            if let error { return completion(error) }
            guard name.withUnsafeBytes({ connection.denial(of: .drop, on: $0) == nil }) else {
                return completion(.permissionWithdrawn)
            }
            run(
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
        standalone.run(request, slot: slot) { result in
            switch result {
            case .success(let reply):
                let isExpected = (try? RESPReply(parsing: reply)) == .integer(expected)
                completion(isExpected ? nil : refusal)
            case .failure(let error):
                completion([.refused, .wrongKind].contains(error.code) ? refusal : error)
            }
        }
    }
}
