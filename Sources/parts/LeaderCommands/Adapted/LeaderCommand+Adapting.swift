// Runs a `DataCommand` on a `RecordStore`.

import KVBase
import RESP
import RedisCommands
import ValueCore

extension LeaderCommand {
    /// Records are treated as the fields of a hash, without sequencers. Scans of all keys throw.
    public init(adapting definition: DataCommand) {
        self.init(definition.spec) { (command, evaluation) throws(DatabaseError) in
            let definition =
                definition.variants.first { $0.applies(command) }?.command ?? definition
            if definition.target == .keys {
                try KeyOperations(definition, command, evaluation).run()
            } else {
                try FieldOperations(definition, command, evaluation).run()
            }
        }
    }
}

extension DatabaseError {
    static func notEvaluated(_ definition: DataCommand) -> DatabaseError {
        .invalid("'\(definition.spec.name)' cannot be used in a script or with collections")
    }
}
