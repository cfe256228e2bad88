// One line of the scoreboard, and the targets that it must meet.

enum Target {
    /// The busiest node against the best possible.
    static let imbalance = 1.15
    static let reliefSeconds = 30
    /// Against the minimum.
    static let movedBytes = 2.0
    static let stallSeconds = 15
    /// Of three saturated nodes, against the best fixed layout.
    static let putRate = 0.9
    /// A single crash is not yet flapping.
    static let returnsAfterCrashes = 1
}

public struct Score: Equatable, Sendable, CustomStringConvertible {
    private static let columns = [
        ("workload", 15), ("nodes", 5), ("seed", 4), ("before", 6), ("after", 6), ("best", 6),
        ("/best", 5), ("relief", 6), ("settled", 7), ("MB", 6), ("/min", 5), ("groups", 6),
        ("ops", 4), ("late", 4),
    ]
    public static var heading: String { line(columns.map(\.0)) }

    let scenario: Scenario
    let nodes: Int
    let seed: UInt64
    private(set) var balance: BalanceResult?
    var remark = ""
    /// The targets that were missed.
    public private(set) var misses: [String] = []

    /// Repeats the run and shows its decisions.
    public var command: String {
        "kvsim scoreboard --only \(scenario.rawValue) --nodes \(nodes) --seed \(seed) --trace"
    }

    mutating func require(_ isMet: Bool, _ target: String) {
        if !isMet { misses.append(target) }
    }

    mutating func judge(_ result: BalanceResult, isSteady: Bool) {
        balance = result
        guard isSteady else {
            balance?.minimumBytes = 0
            remark = "not steady: no targets"
            return
        }
        require(result.after <= result.best * Target.imbalance, "imbalance")
        require(!result.needsRelief || result.relief ?? .max <= Target.reliefSeconds, "relief")
        require(result.movedBytes <= result.minimumBytes * Target.movedBytes, "bytes")
        require(result.settled != nil && result.lateOperations == 0, "settling")
    }

    public var description: String {
        var cells = [scenario.rawValue, "\(nodes)", "\(seed)"]
        if let result = balance {
            cells += [result.before, result.after, result.best, result.after / result.best].map(
                decimal)
            cells += [
                result.needsRelief ? seconds(result.relief) : "-", seconds(result.settled),
                "\(Int(result.movedBytes / 1e6))",
                result.minimumBytes > 0 ? decimal(result.movedBytes / result.minimumBytes) : "-",
                "\(result.busyGroups)", "\(result.operations)", "\(result.lateOperations)",
            ]
        }
        let verdict = misses.isEmpty ? "" : "MISSED: " + misses.joined(separator: ", ")
        return [Self.line(cells), remark, verdict].filter { !$0.isEmpty }.joined(separator: "  ")
    }

    private static func line(_ cells: [String]) -> String {
        cells.enumerated().map { index, cell in
            let padding = String(repeating: " ", count: max(0, columns[index].1 - cell.count))
            return index == 0 ? cell + padding : padding + cell
        }.joined(separator: " ")
    }
}

/// With two decimal places.
func decimal(_ value: Double) -> String {
    let hundredths = Int((value * 100).rounded())
    return "\(hundredths / 100).\(hundredths / 10 % 10)\(hundredths % 10)"
}

func seconds(_ count: Int?) -> String { count.map { "\($0) s" } ?? "never" }
