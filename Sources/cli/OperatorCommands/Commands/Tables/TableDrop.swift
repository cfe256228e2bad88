// Drops a table for `table drop` and `database drop`.

import OperatorClient
import Quantities

/// Shows how much data is at stake, asks for confirmation, and drops the table.
enum TableDrop {
    static func run(table name: String, describedAs subject: String, _ invocation: Invocation)
        throws(Failure) -> ExitCode
    {
        let cluster = try Cluster(invocation)
        if !invocation.confirmation.isGiven {
            let table = try cluster.call(API.DescribeTable(name: name))
            let impact =
                "dropping \(subject) deletes about \(Quantity.count(table.records))"
                + " records (\(Quantity.bytes(table.bytes)))"
            try invocation.confirmation.require(impact, word: invocation.positionals[0])
        }
        try cluster.call(API.DropTable(name: name))
        return invocation.output.acknowledge("dropped \(subject)")
    }
}
