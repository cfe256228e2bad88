import SecurityCore

/// The table requests that a router has accepted and no controller has answered yet, by ID. Their number is limited,
/// and at the limit each user has a share, so that one user's requests cannot crowd out the others'.
public struct PendingTableRequests<Request> {
    private let limit: Int
    private var entries: [UInt32: (request: Request, user: String)] = [:]
    private var shares = FairShares<String>()
    private var lastID: UInt32 = 0

    public init(limit: Int) { self.limit = limit }

    public var isEmpty: Bool { entries.isEmpty }

    /// The IDs in order of age, for fairness and so that a run is repeatable.
    public var ids: [UInt32] { entries.keys.sorted() }

    public subscript(id: UInt32) -> Request? { entries[id]?.request }

    /// Returns the ID of the added request, or nil if `user` has no room. The router's own requests (nil) count as one
    /// more user.
    public mutating func add(_ request: Request, for user: String?) -> UInt32? {
        let user = user ?? ""
        guard shares.admits(1, for: user, limit: limit) else { return nil }
        lastID &+= 1
        entries[lastID] = (request, user)
        shares.add(1, to: user)
        return lastID
    }

    /// Changes the request with this ID, if it is still pending.
    public mutating func update(_ id: UInt32, _ change: (inout Request) -> Void) {
        guard var entry = entries[id] else { return }
        change(&entry.request)
        entries[id] = entry
    }

    public mutating func remove(_ id: UInt32) {
        guard let entry = entries.removeValue(forKey: id) else { return }
        shares.add(-1, to: entry.user)
    }
}
