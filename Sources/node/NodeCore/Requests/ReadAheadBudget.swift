// How much is gathered for one round of reading ahead.

/// Admits requests or entries whole, for each is carried out in one go. One that is larger than a round gets a round
/// of its own.
public struct ReadAheadBudget {
    /// So many bytes of keys count as one key: they are copied and hashed.
    static let keyBytes = 4 << 10

    private var left: Int
    private var isUntouched = true

    public init(keys: Int) { left = keys }

    public var isSpent: Bool { left <= 0 }

    /// Takes the next one, which reads so many keys of so many bytes in so many steps. Once it has refused one it is spent.
    public mutating func admit(keys: Int, bytes: Int, steps: Int = 1) -> Bool {
        defer { isUntouched = false }
        left -= max(1, steps, keys, bytes / Self.keyBytes)
        return left >= 0 || isUntouched
    }
}
