import CollectionCore
import KVBase
import RESP
import RedisCommands
import SecurityCore
import ValueCore

/// The internal commands with which routers COPY a collection to another database: the source's leader dumps it, and
/// the destination's leader restores it.
public enum KeyTransfer {
    /// The most fields that `rebuild` accepts. Each takes about 10 microseconds of the leader's event loop.
    static let rebuiltFieldsMax = 20_000

    /// Returns the command that serializes `key`. Its reply is an array of parts, each small enough to be an argument
    /// of `restore`, and is empty if the key is missing.
    public static func dump(_ key: Bytes) -> [Bytes] { [Bytes(dumping.spec.name.utf8), key] }

    /// Returns the command that writes the `parts` from `dump` to `key`, and replies as COPY does. An existing key is
    /// overwritten only with `replaces`.
    public static func restore(_ parts: [Bytes], at key: Bytes, replaces: Bool) -> [Bytes] {
        [Bytes(restoring.spec.name.utf8), key, Bytes((replaces ? "REPLACE" : "NEW").utf8)] + parts
    }

    static let commands = [dumping, restoring]

    private static let dumping = LeaderCommand(spec("kv.dump", arity: 2, .read)) {
        (command, evaluation) throws(DatabaseError) in
        let (key, store) = (command.bytes(1), evaluation.store)
        guard let value = try store.value(of: key) else { return try evaluation.write(array: []) }
        let image = try KeyImage(
            of: value, at: key, in: store, bytesMax: Limits.programWriteBytesMax
        ).encode()
        try evaluation.write(
            array: stride(from: 0, to: image.count, by: Limits.valueBytesMax).map {
                image[$0...].prefix(Limits.valueBytesMax)
            })
    }

    private static let restoring = LeaderCommand(spec("kv.restore", arity: -4, .write)) {
        (command, evaluation) throws(DatabaseError) in
        let (key, store) = (command.bytes(1), evaluation.store)
        guard try store.value(of: key) == nil || command.argument(2, is: "REPLACE") else {
            return evaluation.write(false)
        }
        var encoded = Bytes()
        for position in 3..<command.count { encoded += command[position] }
        let image = try encoded.withRawBytes(KeyImage.init(decoding:))
        if image.value.deadline < store.now {
            try store.setValue(nil, of: key)
        } else if image.value.kind == .pagedHash, evaluation.largeHashes != .paged {
            try rebuild(image.hash(at: store.now), at: key, evaluation)
        } else {
            try store.install(image, at: key)
        }
        evaluation.write(true)
    }

    /// Writes `hash` to `key` field by field, because database 0 stores hashes in a different form than the source
    /// database.
    private static func rebuild(_ hash: PagedHash, at key: Bytes, _ evaluation: Evaluation)
        throws(DatabaseError)
    {
        guard try hash.count() <= rebuiltFieldsMax else {
            throw DatabaseError(
                .tooLarge,
                "hash too large to copy to database 0: it has more than \(rebuiltFieldsMax) fields;"
                    + " use kvctl keys export and import")
        }
        let (fields, store) = (try hash.fields().all(), evaluation.store)
        try store.setValue(nil, of: key)
        // Updates only borrow their bytes.
        var contents = Bytes()
        for field in fields { contents += field.name + field.value }
        try contents.withRawBytes { (contents) throws(DatabaseError) in
            var (reader, updates) = (ByteReader(contents), [FieldUpdate]())
            for field in fields {
                let name = try reader.readRaw(field.name.count)
                let value = try reader.readRaw(field.value.count)
                updates.append(
                    FieldUpdate(name, ValueUpdate(.set(value), lifetime(field.deadline))))
            }
            _ = try HashWriter(key: key, evaluation: evaluation).update(updates)
        }
        let renewal = RecordUpdate(.value(ValueUpdate(.keep, lifetime(hash.deadline))))
        let outcome = try store.value(of: key).withStored { (value) throws(DatabaseError) in
            try renewal.apply(to: value, at: store.now)
        }
        try store.apply(outcome.effect, to: key)
    }

    private static func lifetime(_ deadline: Timestamp) -> Lifetime {
        deadline == .never ? .dropped : .until(deadline)
    }

    private static func spec(_ name: String, arity: Int, _ permissions: TablePermissions)
        -> CommandSpec
    {
        CommandSpec(
            name: name, arity: arity, group: .rangekeeper, access: .names(permissions),
            keyPosition: 1,
            summary: "")
    }
}
