import AdminAPI
import KVBase
import OperatorClient
import RESP
import RecordFiles

/// A connection to one table that retries transient errors. After each call it checks that the table's ID is unchanged,
/// because commands address tables by name and a dropped table would read as empty.
final class TableConnection {
    let cluster: Cluster
    let table: Bytes
    /// The table's ID, which a later table of the same name does not reuse.
    private(set) var number = ""
    private(set) var hasLeader = true
    private(set) var keepsConflicts = false
    /// Whether the name no longer refers to the table that the transfer began with.
    private(set) var isTableGone = false
    private lazy var session = RouterSession(
        cluster, connect: { [unowned self] () throws(Failure) in try connect() },
        verify: { [unowned self] (router) throws(Failure) in try identifyTable(at: router) })

    /// Connects to the table. Throws without retrying if no router answers or there is no such table.
    init(_ table: String, _ cluster: Cluster) throws(Failure) {
        self.table = Bytes(table.utf8)
        self.cluster = cluster
        try session.reach()
    }

    /// Runs `body` on a router, retrying transient errors. Throws if the table has been dropped or replaced.
    func call<Result>(
        _ body: (RouterConnection) throws(ClientError) -> Result
    ) throws(Failure) -> Result {
        try session.call(body)
    }

    /// Returns the records that `listing`, a KV.LIST command, selects, and the cursor of the next page, if any.
    func page(_ listing: [Bytes], withTTLs: Bool) throws(Failure)
        -> (records: [FileRecord], cursor: Bytes?)
    {
        if withTTLs { return try session.timedPage(listing, of: table) }
        let page = try session.page(listing)
        return (page.records.map { FileRecord(key: $0.key, value: $0.value) }, page.cursor)
    }

    /// Returns the ID of the cluster, or an empty string if no controller responds.
    func clusterID() -> String { (try? cluster.call(API.Status()))?.cluster ?? "" }

    /// Throws if the table has been dropped or replaced.
    func checkTable() throws(Failure) { try call { _ in } }

    /// Throws if the user may not write to the table.
    func checkWritePermission() throws(Failure) {
        if let message = try session.denial(of: redis("KV.PUT") + [table, [], []]) {
            throw Failure(.refused, message)
        }
    }

    private func connect() throws(Failure) -> RouterConnection {
        let router = try cluster.router()
        try identifyTable(at: router)
        return router
    }

    /// Looks up the table and records its ID and options. Throws if the table does not exist, or if its ID differs from
    /// the ID recorded earlier.
    private func identifyTable(at router: RouterConnection) throws(Failure) {
        guard let found = try TableDescription(of: table, at: router, deadline: cluster.deadline)
        else {
            throw number.isEmpty ? Failure(.refused, missing(router)) : tableGone("dropped")
        }
        guard number.isEmpty || number == found.id else {
            throw tableGone("dropped and recreated, or swapped,")
        }
        (number, hasLeader, keepsConflicts) = (found.id, found.hasLeader, found.keepsConflicts)
    }

    private func tableGone(_ cause: String) -> Failure {
        isTableGone = true
        let name = String(decoding: table, as: UTF8.self)
        return Failure(.refused, "table '\(name)' was \(cause) while this command was running")
    }

    /// Returns the error message for a missing table. It says whether the name belongs to a string or an inline hash
    /// instead.
    private func missing(_ router: RouterConnection) -> String {
        let name = String(decoding: table, as: UTF8.self)
        let kind = try? router.call([Bytes("TYPE".utf8), table], deadline: cluster.deadline)
        switch kind?.text {
        case "string": return "'\(name)' is a string, not a table: read it with GET"
        case "hash": return "'\(name)' is a hash, not a table: read it with HGETALL"
        default:
            return "there is no table '\(name)'; to create it: " + Shell.kvctl("table create", name)
        }
    }
}
