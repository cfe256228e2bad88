// KV.SALVAGE: copies the readable elements of a damaged collection to another key, one batch per call.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import SecurityCore
import ValueCore

enum Salvage {
    /// The most elements copied per call. Each element may change different pages of the destination, and the writes of
    /// a command are limited.
    private static let batchElementsMax = 500
    private static let batchBytesMax = 256 << 10

    static let command = CommandFamily(.rangekeeper).command(
        "kv.salvage", 4, .pair(.read, .write), keys: .through(2), "source destination cursor",
        "copy the readable elements of a damaged collection; returns the next cursor and their count",
        run: run)

    private static func run(_ command: ParsedCommand, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        let (source, destination, store) = (command.bytes(1), command.bytes(2), evaluation.store)
        let position = try position(command.text(3))
        guard let value = try store.value(of: source) else { throw .noSuchKey }
        guard value.kind.isCollection else { throw .wrongKind }
        let exists = try store.value(of: destination) != nil
        guard source != destination, !(position.isEmpty && exists) else {
            throw .invalid("the destination already exists")
        }
        let progress = try store.salvage(
            value, of: source, into: destination, from: position, elementsMax: batchElementsMax,
            bytesMax: batchBytesMax)
        evaluation.reply.array(count: 2)
        evaluation.reply.bulk(progress.position.map(cursor) ?? "0")
        evaluation.write(progress.count)
    }

    /// Encodes a salvage position as a cursor, with a dot before each number. As with SCAN, the special cursor `0`
    /// marks the start and the end of an iteration.
    private static func cursor(_ position: [UInt32]) -> String {
        position.map { ".\($0)" }.joined()
    }

    private static func position(_ text: String) throws(DatabaseError) -> [UInt32] {
        guard text != "0" else { return [] }
        // The index of the tree, and one for each of its levels.
        let position = text.split(separator: ".", maxSplits: 256).compactMap { UInt32($0) }
        guard !position.isEmpty, cursor(position) == text else { throw .invalidCursor }
        return position
    }
}
