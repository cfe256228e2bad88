// Turns the results of a `DataCommand` into its reply, one at a time, so that none has to outlive its bytes.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

struct ResultWriter {
    private let format: ReplyFormat
    private let evaluation: Evaluation
    private var remaining: Int
    private var counted = 0

    /// Begins the reply to `command`, which is complete after `count` calls of `add`. `count` must be at least 1.
    init(
        _ definition: DataCommand, _ command: ParsedCommand, count: Int, into evaluation: Evaluation
    )
        throws(DatabaseError)
    {
        guard let reply = definition.reply else { throw .notEvaluated(definition) }
        format = try reply.bound(to: command)
        self.evaluation = evaluation
        remaining = count
        if case .each = format { evaluation.reply.array(count: count) }
    }

    mutating func add(_ result: StoreResult) throws(DatabaseError) {
        remaining -= 1
        switch format {
        case .ok: if remaining == 0 { evaluation.reply.ok() }
        case .count(let existing):
            if result.exists == existing { counted += 1 }
            if remaining == 0 { evaluation.write(counted) }
        case .one(let element): if remaining == 0 { try element(result, &evaluation.reply) }
        case .each(let element): try element(result, &evaluation.reply)
        case .parameterized: preconditionFailure("internal error: the reply needs its arguments")
        }
        try evaluation.checkReplySize()
    }

    mutating func add(found value: StoredValue?) throws(DatabaseError) {
        var result = StoreResult(found: value)
        result.now = evaluation.store.now
        try add(result)
    }

    mutating func add(_ response: ValueResponse) throws(DatabaseError) {
        guard let value = response.value else { return try add(StoreResult(response, value: nil)) }
        try value.withRawBytes { (value) throws(DatabaseError) in
            try add(StoreResult(response, value: value))
        }
    }
}

extension NewValue? {
    /// Calls `body` with the value as a `StoredValue` that is valid only during the call, or with nil if there is no
    /// value.
    func withStored<Value>(_ body: (StoredValue?) throws(DatabaseError) -> Value)
        throws(DatabaseError) -> Value
    {
        guard let self else { return try body(nil) }
        return try self.withStored(body)
    }
}
