/// Limits the keys of one round of read-ahead. Requests and log entries are admitted whole, and one that exceeds the
/// limit gets a round to itself.
public struct ReadAheadBudget {
    /// This many bytes count as one key in the budget, because they are copied and hashed.
    static let keyBytes = 4 << 10

    private var left: Int
    private var isUntouched = true

    public init(keys: Int) { left = keys }

    public var isSpent: Bool { left <= 0 }

    /// Charges the next request or log entry with the largest of `keys`, `steps` and `bytes / keyBytes`, and returns
    /// whether it is admitted. The first is always admitted, and after one refusal all others are refused.
    public mutating func admit(keys: Int, bytes: Int, steps: Int = 1) -> Bool {
        defer { isUntouched = false }
        left -= max(1, steps, keys, bytes / Self.keyBytes)
        return left >= 0 || isUntouched
    }
}
