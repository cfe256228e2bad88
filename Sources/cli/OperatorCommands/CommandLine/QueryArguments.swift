// The arguments that restrict a query of the history to a period or to one object.

import AdminAPI

/// The values of `--since`, `--until` and `--limit`. Times are Unix milliseconds.
struct QueryWindow {
    static let sinceFlag = Flag.option(
        "since", "TIME", "start time: yesterday, 18:30, 2026-03-01, '2026-03-01 18:30', 2h (ago)")

    let since: UInt64?
    let until: UInt64?
    let limit: Int?

    init(_ invocation: Invocation, limitMax: Int) throws(Failure) {
        let (since, until) = (try invocation.pastTime("since"), try invocation.pastTime("until"))
        if let since, let until, until < since {
            throw invocation.usage("--until must not be earlier than --since")
        }
        (self.since, self.until) = (since, until)
        limit = try invocation.int("limit", in: 1...limitMax)
    }
}

/// The table, node, group, shard or operation that two positional arguments name.
enum QuerySubject {
    static let positionals = [
        Positional(name: "table|node|group|shard|op", isRequired: false),
        Positional(name: "NAME|ID", isRequired: false),
    ]

    /// Restricts a request to the object that the positional arguments name, starting at `index`.
    static func restrict<Request: SubjectRequest>(
        _ request: Request, _ invocation: Invocation, from index: Int = 0
    ) throws(Failure) -> Request {
        var request = request
        switch (invocation.argument(index), invocation.argument(index + 1)) {
        case (nil, _): break
        case ("table", let name?): request.table = name
        case ("node", let name?): request.node = name
        case ("group", let id?): request.group = try invocation.id(id, "group")
        case ("shard", let id?): request.shard = try invocation.id(id, "shard")
        case ("op", let id?): request.operation = try invocation.id(id, "operation")
        default:
            throw invocation.usage("expected table NAME, node NAME, group ID, shard ID or op ID")
        }
        return request
    }
}
