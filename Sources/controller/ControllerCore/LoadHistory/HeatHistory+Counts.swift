// Stores the controller's count of a minute in the load history.

import KVBase
import LoadHistory

extension HeatHistory {
    /// Adds one minute's load to the history: by key range, by node and by client.
    public mutating func add(_ count: HeatCount) {
        let (minute, seconds) = (count.minute, count.seconds)
        for table in count.tables { add(table, activeAt: minute) }
        let cells = count.cells.filter { $0.table != .none }
        add(.column(HeatColumn(start: minute, minutes: 1, seconds: seconds, cells)), now: minute)
        let parts = count.parts.map { ($0.part, $0.cells) }
        for kind in HeatPart.Kind.allCases {
            add(.parts(PartsColumn(kind, start: minute, seconds: seconds, parts)), now: minute)
        }
    }
}
