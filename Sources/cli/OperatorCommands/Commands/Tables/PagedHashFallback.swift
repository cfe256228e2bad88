// Commands on tables, for a hash of database 0 that has pages.
//
// Release 0.3 converted such a hash to a table, so scripts may name it as one. Controllers do not know it; routers do.

import KVBase
import OperatorClient
import ShardCore

extension Command {
    /// Runs `forTable`, and `forHash` instead of failing if `name` is not a table but a hash with pages.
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

    /// For a report, which shows the table that stores a hash with pages.
    static func report(
        on name: String?, _ invocation: Invocation, _ show: (String?) throws(Failure) -> ExitCode
    ) throws(Failure) -> ExitCode {
        try onTable(name, invocation) { () throws(Failure) in
            try show(name)
        } orHash: { () throws(Failure) in
            Terminal.say(
                "kvctl: '\(name ?? "")' is a hash in \(Table.ofNames); showing that whole table")
            return try show(Table.ofNames)
        }
    }

    static func dropHash(_ name: String, _ invocation: Invocation) throws(Failure) -> ExitCode {
        if !invocation.has("yes") {
            try confirm("dropping hash '\(name)' deletes all its fields", word: name)
        }
        let cluster = try Cluster(invocation)
        let router = try cluster.router()
        _ = try failing { () throws(ClientError) in
            try router.call([Bytes("KV.DROP".utf8), Bytes(name.utf8)], deadline: cluster.deadline)
        }
        Terminal.say("dropped hash '\(name)'")
        if invocation.wantsJSON { Terminal.data("{}") }
        return .ok
    }

    /// A split changes only where data is stored, so a script can go on without it.
    static func skipSplit(ofHash name: String, _ invocation: Invocation) -> ExitCode {
        Terminal.say(
            "kvctl: nothing was split: '\(name)' is a hash in \(Table.ofNames), which stays in one"
                + " shard; to shard its data, export it and import it into a table")
        return finish(nil, invocation, succeeds: true)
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
