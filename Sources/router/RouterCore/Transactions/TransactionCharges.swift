import KVBase

/// The quota charges of one EXEC. Its operations travel as one request, but each counts against its own table.
struct TransactionCharges: Sendable {
    typealias Item = (charge: QuotaCharge, table: TableID)

    /// The charge for each operation, in the order of the plan.
    private var requests: [Item] = []
    private var isCharged = false

    mutating func beginPlan() { requests = [] }

    mutating func add(bytes: Int, table: TableID) {
        requests.append((.request(bytes: bytes), table))
    }

    /// Returns the charges for the planned operations, but only at the first call, so that a client does not pay again
    /// for a transaction that is resent, as during a split.
    mutating func takeRequests() -> [Item] {
        defer { isCharged = true }
        return isCharged ? [] : requests
    }

    /// Returns the charges for the responses, whose `sizes` are in the order of the plan.
    func responses(sizes: some Sequence<Int>) -> [Item] {
        zip(requests, sizes).map { (.response(bytes: $1), $0.table) }
    }
}
