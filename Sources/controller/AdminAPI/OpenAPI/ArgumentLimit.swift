// The size limit of each argument of the admin API. Handlers may refuse smaller values, with a reason of their own.

import KVBase

/// The size limit of an API argument. It applies to each string and each list within the argument.
/// Members of a nested object have limits of their own.
struct ArgumentLimit: Equatable, Sendable {
    /// The maximum length of a string, in UTF-8 bytes.
    var bytes: Int?
    /// The maximum number of elements in a list, or of members in a free-form object.
    var items: Int?

    /// The limit for names, addresses, paths, times and keywords.
    private static let text = ArgumentLimit(bytes: 4 << 10)
    /// The limit for values of settings, and for URLs with options.
    private static let longText = ArgumentLimit(bytes: 64 << 10)
    private static let secret = ArgumentLimit(bytes: 1 << 20)
    /// The limit for a record key in escaped form, in which each byte of the key takes up to four bytes.
    private static let key = ArgumentLimit(bytes: 4 * Limits.keyBytesMax + 1_024)
    private static let names = ArgumentLimit(bytes: text.bytes, items: 4_096)
    private static let perTable = ArgumentLimit(items: 2 * Limits.tablesMax)
    /// The limit for encoded metadata, which grows with the cluster. Only kvctl and controllers
    /// send it.
    private static let metadata = ArgumentLimit(bytes: Limits.frameBytesMax)

    /// The limits by argument name. They apply in every call, except for those in `exceptions`.
    private static let byName: [String: ArgumentLimit] = [
        "address": text, "at": text, "by": text, "bytes": text, "cluster": text, "kind": text,
        "mark": text, "name": text, "node": text, "prefix": text, "requests": text, "role": text,
        "sort": text, "subject": text, "table": text, "to": text, "with": text, "words": text,
        "acks": text, "conflicts": text, "consistency": text, "engine": text, "partitioning": text,
        "transactions": text,
        "from": longText, "value": longText,
        "accessKeyId": secret, "encryptionKeys": secret, "password": secret, "secret": secret,
        "secretAccessKey": secret, "sessionToken": secret,
        "endpoints": names, "names": names, "nodes": names, "without": names,
        "controllers": names, "fill": names, "full": names, "lose": names,
        "data": perTable, "load": perTable,
        "move": metadata, "tables": metadata,
        "changes": ArgumentLimit(bytes: metadata.bytes, items: 65_536),
        "pattern": key,
        // It is searched for in the name of every table.
        "search": ArgumentLimit(bytes: Limits.tableNameBytesMax),
        "splits": ArgumentLimit(bytes: key.bytes, items: 16 * Limits.initialShardsMax),
        "plan": ArgumentLimit(bytes: 4 * Limits.keyBytesMax + (64 << 10), items: 65_536),
        // A rule that an earlier release stored can be removed, however long it is.
        "rules": ArgumentLimit(bytes: 1 << 20, items: 4_096),
        "revocations": ArgumentLimit(items: 131_072),
        "settings": ArgumentLimit(items: 4_096),
    ]

    /// The limits that differ from `byName`, by verb and argument name.
    private static let exceptions: [String: [String: ArgumentLimit]] = [
        API.Split.endpoint.verb: ["at": key],
        API.PlanTableRestore.endpoint.verb: ["from": key, "to": key],
    ]

    static func of(_ name: String, in verb: String) -> ArgumentLimit? {
        exceptions[verb]?[name] ?? byName[name]
    }
}
