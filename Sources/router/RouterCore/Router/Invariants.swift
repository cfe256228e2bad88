// Assertions that tests and the simulator also check in optimized builds.

enum Invariants {
    /// Written only by `enable`, which a test calls before it creates a router.
    nonisolated(unsafe) fileprivate static var isEnabled = false
    private static let enableOnce: Void = { isEnabled = true }()

    static func enable() { enableOnce }
}

/// Like `assert`. In a shipped router it costs one branch and evaluates nothing.
@inline(__always)
func invariant(
    _ holds: @autoclosure () -> Bool, _ message: @autoclosure () -> String = "",
    file: StaticString = #fileID, line: UInt = #line
) {
    guard Invariants.isEnabled else { return assert(holds(), message(), file: file, line: line) }
    if !holds() { fatalError("invariant violated: \(message())", file: file, line: line) }
}
