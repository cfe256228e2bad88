import AdminAPI
import Quantities

/// Explains the verdicts in the SHARDABLE column of `database list`.
enum ShardingNotes {
    private static let commandsMax = 3

    static func lines(_ verdicts: [ShardingView]) -> [String] {
        verdicts.isEmpty ? [] : [""] + verdicts.map { "database \($0.database): " + explain($0) }
    }

    private static func explain(_ view: ShardingView) -> String {
        // The first report covers the seconds before the period.
        let period = "in the last " + Quantity.duration(seconds: Double(max(view.seconds, 1)))
        let requests =
            Quantity.count(view.requests) + (view.requests == 1 ? " request" : " requests")
        switch view.verdict {
        case "yes": return "\(requests) \(period), of which none would fail if it were sharded"
        case "idle": return "no traffic seen \(period)"
        case "no":
            let commands = view.commands.prefix(commandsMax).map {
                "\($0.name) (\(Quantity.count($0.refused)))"
            }
            return "\(share(view)) of \(requests) \(period) would fail if it were sharded: "
                + commands.joined(separator: ", ")
        default:
            return "no router has reported its traffic yet"
        }
    }

    private static func share(_ view: ShardingView) -> String {
        let percent = 100 * Double(view.refused) / Double(max(view.requests, view.refused, 1))
        return percent < 1 ? "less than 1 %" : "\(Int(percent)) %"
    }
}
