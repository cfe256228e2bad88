// What work on elements counts against `Limits.programReadBytesMax`, in bytes.

/// The leader's event loop sends no heartbeat during a command, and the node is suspected after 600 ms. These costs
/// approximate times, at 80 bytes per microsecond, so the limit allows about 400 ms of such work, without parsing. A
/// limit on the time itself would make success depend on load. Tests/integration/measure_stalls.py checks the rates.
public enum WorkCost {
    /// The cost of a descent from the root to one element. `levels` is 1 if the root is a leaf.
    static func descent(levels: Int) -> Int { 48 + 96 * levels }
    /// The cost of adding an element after the descent.
    static let insertion = 64
    /// Visiting the next element of a list, and of any other collection.
    static let listElement = 20
    static let keyedElement = 160
    /// Parsing one field of an inline hash.
    public static let inlineField = 4
    /// A pass of a bit command over a string.
    public static func pass(over byteCount: Int) -> Int { byteCount / 4 }
    /// Ordering one element among the others of a command.
    public static let sorting = 160
    /// Looking a member up in a dictionary, and keeping it there.
    public static let hashing = 256
}
