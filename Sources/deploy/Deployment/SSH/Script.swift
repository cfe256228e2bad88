// Bash source in which interpolated values are always quoted.

import KVBase

/// A shell script that runs as root under `set -euo pipefail`, with `LC_ALL=C` and umask 022.
/// `$RK_STATE` is `HostPaths.deployment`, and `$RK_SESSION` is a private directory in memory that
/// is removed with the session.
///
/// Interpolate outside quotes only. The source is not on any command line, but the arguments of the
/// programs that it starts are, so pass secrets as input.
public struct Script: Sendable, ExpressibleByStringInterpolation {
    public struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var source = ""

        public init(literalCapacity: Int, interpolationCount: Int) {}

        public mutating func appendLiteral(_ literal: String) { source += literal }
        public mutating func appendInterpolation(_ word: String) { source += Shell.quote(word) }
        public mutating func appendInterpolation(_ script: Script) { source += script.source }

        public mutating func appendInterpolation(_ number: some BinaryInteger) {
            source += String(number)
        }

        public mutating func appendInterpolation(_ words: [String]) {
            source += words.map(Shell.quote).joined(separator: " ")
        }
    }

    public let source: String

    public init(stringLiteral: String) { source = stringLiteral }
    public init(stringInterpolation: StringInterpolation) { source = stringInterpolation.source }
    public init(lines: [Script]) { source = lines.map(\.source).joined(separator: "\n") }
}
