// Numbers as people read them.

/// `512.0 MiB`, as kvctl writes it.
func quantity(_ bytes: UInt64) -> String {
    guard bytes >= 1 << 10 else { return "\(bytes) B" }
    let exponent = min(5, (bytes.bitWidth - 1 - bytes.leadingZeroBitCount) / 10)
    let unit: UInt64 = 1 << (10 * exponent)
    let tenths = bytes / unit * 10 + (bytes % unit * 10 + unit / 2) / unit
    return "\(tenths / 10).\(tenths % 10) \(["KiB", "MiB", "GiB", "TiB", "PiB"][exponent - 1])"
}

/// `1 replica`, `2 replicas`.
public func plural(_ count: Int, _ noun: String) -> String {
    "\(count) \(noun)\(count == 1 ? "" : "s")"
}
