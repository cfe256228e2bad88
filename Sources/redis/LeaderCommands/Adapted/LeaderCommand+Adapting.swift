// Runs a `DataCommand` on a `RecordStore`.

import KVBase
import RESP
import RedisCommands

extension LeaderCommand {
    /// Wraps a router's data command so that a leader can evaluate it. A command that scans all keys is not supported,
    /// and throws when it runs.
    public init(adapting definition: DataCommand) {
        self.init(definition.spec) { (command, evaluation) throws(DatabaseError) in
            let definition =
                definition.variants.first { $0.applies(command) }?.command ?? definition
            switch definition.target {
            case .keys:
                try KeyOperations(definition: definition, command: command, evaluation: evaluation)
                    .run()
            case .fields:
                try FieldOperations(
                    definition: definition, command: command, evaluation: evaluation,
                    key: command.bytes(1)
                ).run()
            case .records:
                try RecordOperations(
                    definition: definition, command: command, evaluation: evaluation,
                    key: command.bytes(1)
                ).run()
            }
        }
    }
}

extension DatabaseError {
    static func notEvaluated(_ definition: DataCommand) -> DatabaseError {
        .invalid("'\(definition.spec.name)' cannot be used in a script or with collections")
    }
}
