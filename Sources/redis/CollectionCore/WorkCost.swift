/// The CPU costs of work on elements, in bytes charged against `Limits.programReadBytesMax`. At 80 bytes per
/// microsecond, the limit allows about 400 ms of such work, without parsing. The leader sends no heartbeat during a
/// command, and is suspected after 600 ms. A limit on the time itself would make success depend on load.
/// Tests/integration/measure_stalls.py checks the rates.
public enum WorkCost {
    /// The cost of a descent from the root to one element. `levels` is 1 if the root is a leaf.
    static func descent(levels: Int) -> Int { 48 + 96 * levels }
    /// The cost of adding an element after the descent.
    static let insertion = 64
    /// The cost of visiting the next element of a list. `keyedElement` is that of any other collection.
    static let listElement = 20
    static let keyedElement = 160
    /// The cost of parsing one field of an inline hash.
    public static let inlineField = 4
    /// The cost of one pass of a bit command over a string of `byteCount` bytes.
    public static func pass(over byteCount: Int) -> Int { byteCount / 4 }
    /// The cost, per element, of sorting a command's elements.
    public static let sorting = 160
    /// The cost of looking up or inserting a member in an in-memory dictionary.
    public static let hashing = 256
}
