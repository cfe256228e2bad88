// Predictions and their results as text.

import BalanceCore

extension DecisionCheck {
    /// The prediction and its result, such as `expected imbalance 3.0 -> 1.1, measured 1.08`.
    public var summary: String {
        var text = "expected imbalance \(Self.ratio(Int(before))) -> \(Self.ratio(Int(expected)))"
        if let measured { text += ", measured \(Self.ratio(Int(measured)))" }
        return verdict == .missed || verdict == .inconclusive ? "\(text) (\(verdict))" : text
    }

    /// Formats thousandths with one or two decimals, such as `3.0` or `1.08`.
    public static func ratio(_ thousandths: Int) -> String {
        let hundredths = (thousandths + 5) / 10
        let last = hundredths % 10
        return "\(hundredths / 100).\(hundredths / 10 % 10)" + (last == 0 ? "" : "\(last)")
    }

    /// Returns `text`, the message of a log entry, followed by `summary`.
    public func appended(to text: String) -> String { "\(text); \(summary)" }
}
