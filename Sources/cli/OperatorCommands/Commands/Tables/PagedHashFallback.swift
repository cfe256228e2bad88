// Commands on tables, for a hash of database 0 that has pages.
//
// Release 0.3 converted such a hash to a table, so scripts may name it as one. Controllers do not know it; routers do.

import KVBase
import ShardCore

/// Retries a command that found no table, if the name belongs to a large (paged) hash.
enum PagedHashFallback {
    /// Runs `forTable`. If that finds no table and `name` is a large (paged) hash, runs `forHash` instead.
    static func onTable(
        _ name: String?, _ invocation: Invocation, _ forTable: () throws(Failure) -> ExitCode,
        orHash forHash: () throws(Failure) -> ExitCode
    ) throws(Failure) -> ExitCode {
        do {
            return try forTable()
        } catch {
            guard error.isMissingTable, let name, (try? isPagedHash(name, invocation)) == true
            else { throw error }
        }
        return try forHash()
    }

    /// Runs `show` for the table `name` or, if that is a paged hash, for the table that stores it.
    static func report(
        on name: String?, _ invocation: Invocation, _ show: (String?) throws(Failure) -> ExitCode
    ) throws(Failure) -> ExitCode {
        try onTable(name, invocation) { () throws(Failure) in
            try show(name)
        } orHash: { () throws(Failure) in
            Terminal.say(
                "kvctl: '\(name ?? "")' is a hash in \(Table.keyspace); showing that whole table")
            return try show(Table.keyspace)
        }
    }

    private static func isPagedHash(_ name: String, _ invocation: Invocation) throws(Failure)
        -> Bool
    {
        let cluster = try Cluster(invocation)
        return try TableDescription(
            of: Bytes(name.utf8), at: cluster.router(), deadline: cluster.deadline,
            includesHashes: true)?.isPagedHash == true
    }
}
