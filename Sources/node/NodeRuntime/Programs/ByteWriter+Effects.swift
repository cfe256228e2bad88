// The log operations that stand for an evaluated program.

import KVBase
import ShardCore
import ValueCore

extension ByteWriter {
    /// Writes a program's effect on `key` as a log operation: a `store`, or a `delete` if `value` is nil.
    mutating func writeEffect(
        _ value: NewValue?, of key: Bytes, group: GroupID, _ shard: ShardID, _ epoch: Epoch
    ) {
        var body = ByteWriter(reserving: value.map { $0.content.count + 16 } ?? 0)
        if let value {
            value.content.withUnsafeBytes {
                let stored = StoredValue(kind: value.kind, deadline: value.deadline, content: $0)
                body.write(stored.flags)
                stored.write(into: &body)
            }
        }
        key.withUnsafeBytes { key in
            body.bytes.withUnsafeBytes {
                writeOperation(
                    group: group, shard: shard, epoch: epoch, code: value == nil ? .delete : .store,
                    key: key, value: $0)
            }
        }
    }

    /// Writes the operation that carries a program's result, which is an encoded `ProgramResult`.
    mutating func writeResult(
        _ result: Bytes, group: GroupID, _ shard: ShardID, _ epoch: Epoch,
        number: RequestNumber? = nil
    ) {
        result.withUnsafeBytes {
            writeOperation(
                group: group, shard: shard, epoch: epoch, code: .result, number: number,
                key: UnsafeRawBufferPointer(start: nil, count: 0), value: $0)
        }
    }
}
