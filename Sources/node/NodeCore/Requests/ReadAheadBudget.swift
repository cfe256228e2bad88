/// Limits one round of read-ahead. It admits requests or entries whole, and one that exceeds a round gets a round to itself.
public struct ReadAheadBudget {
    /// This many bytes count as one key in the budget, because they are copied and hashed.
    static let keyBytes = 4 << 10

    private var left: Int
    private var isUntouched = true

    public init(keys: Int) { left = keys }

    public var isSpent: Bool { left <= 0 }

    /// Admits the next request or entry if its keys, bytes and steps fit. After one refusal the budget is spent.
    public mutating func admit(keys: Int, bytes: Int, steps: Int = 1) -> Bool {
        defer { isUntouched = false }
        left -= max(1, steps, keys, bytes / Self.keyBytes)
        return left >= 0 || isUntouched
    }
}
