// The values under which the kinds and steps of operations are stored and published.

import ControllerCore
import Testing

/// A new case needs a new row. The values in an existing row never change.
@Suite struct OperationWireValueTests {
    @Test func kindsKeepTheirValues() {
        let released: [(OperationRecord.Kind, UInt8, String)] = [
            (.replaceReplica, 1, "replaceReplica"),
            (.replaceNode, 2, "replaceNode"),
            (.drain, 3, "drain"),
            (.transfer, 4, "transfer"),
            (.split, 5, "split"),
            (.move, 6, "move"),
            (.merge, 7, "merge"),
            (.addReplica, 8, "addReplica"),
            (.rebalance, 9, "rebalance"),
            (.backup, 10, "backup"),
            (.verifyBackup, 11, "verifyBackup"),
            (.restore, 12, "restore"),
            (.revive, 13, "revive"),
            (.backupData, 14, "backupData"),
            (.verifyData, 15, "verifyData"),
            (.restoreTable, 16, "restoreTable"),
            (.drill, 17, "drill"),
            (.reconcile, 18, "reconcile"),
            (.swapTables, 19, "swapTables"),
            (.verifyTables, 20, "verifyTables"),
            (.decommission, 21, "decommission"),
            (.alterTables, 22, "alterTables"),
        ]
        check(released)
    }

    @Test func stepsKeepTheirValues() {
        let released: [(OperationRecord.Step, UInt8, String)] = [
            (.creating, 1, "creating"),
            (.adding, 2, "adding"),
            (.catchingUp, 3, "catchingUp"),
            (.swapping, 4, "swapping"),
            (.retracting, 5, "retracting"),
            (.moving, 6, "moving"),
            (.done, 10, "done"),
            (.cancelled, 11, "cancelled"),
            (.failed, 12, "failed"),
            (.proposed, 20, "proposed"),
            (.forming, 21, "forming"),
            (.splitting, 22, "splitting"),
            (.switching, 23, "switching"),
            (.declining, 24, "declining"),
            (.copying, 25, "copying"),
            (.verifying, 26, "verifying"),
            (.finishing, 27, "finishing"),
            (.merging, 29, "merging"),
            (.writing, 30, "writing"),
            (.reading, 31, "reading"),
            (.naming, 32, "naming"),
        ]
        check(released)
    }

    private func check<Value: DisplayNamed & RawRepresentable<UInt8> & Hashable>(
        _ rows: [(Value, UInt8, String)]
    ) {
        #expect(Set(rows.map(\.0)) == Set(Value.allCases))
        for (value, stored, published) in rows {
            #expect(value.rawValue == stored)
            #expect(value.wireName == published)
            #expect("\(value)" == published)
            #expect(Value.displayName(for: published) == value.displayName)
        }
    }
}
