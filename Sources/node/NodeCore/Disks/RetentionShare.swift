/// Divides the memory for retained log entries among the replicas of a disk.
public enum RetentionShare {
    /// Returns the highest limit per replica under which all of them together keep at most `total` bytes, if they now
    /// hold `held`. What one replica does not use goes to the others. The result is `Int.max` if everything fits.
    public static func bytes(held: [Int], total: Int) -> Int {
        var left = total
        for (index, bytes) in held.sorted().enumerated() {
            let share = left / (held.count - index)
            if bytes > share { return share }
            left -= bytes
        }
        return .max
    }
}
