// Assertions that tests and the simulator also check in optimized builds.

enum Invariants {
    /// Whether `invariant` also checks its condition in optimized builds. Written only by `enable`, which a test calls
    /// before it creates a router.
    nonisolated(unsafe) fileprivate static var isEnabled = false
    private static let enableOnce: Void = { isEnabled = true }()

    static func enable() { enableOnce }
}

/// Checks a condition like `assert`, but also in optimized builds once `Invariants.enable` has been called. In a
/// shipped router it costs one branch and evaluates nothing.
@inline(__always)
func invariant(
    _ holds: @autoclosure () -> Bool, _ message: @autoclosure () -> String = "",
    file: StaticString = #fileID, line: UInt = #line
) {
    guard Invariants.isEnabled else { return assert(holds(), message(), file: file, line: line) }
    if !holds() { fatalError("invariant violated: \(message())", file: file, line: line) }
}
