// One line of a key file (JSON Lines); see docs/develop/import-export.md.

import KVBase

public enum KeyLine {
    /// Appends the JSON line for `entry`. `earlierElements` is the number of elements in earlier lines of the same key.
    public static func append(_ entry: KeyEntry, earlierElements: Int = 0, to file: inout Bytes) {
        append(#"{"key":"#, entry.key, to: &file)
        switch entry.content {
        case .string(let value): append(#","type":"string","value":"#, value, to: &file)
        case .hash(let fields): append(#","type":"hash","fields":"#, fields: fields, to: &file)
        case .table(let fields): append(#","type":"table","fields":"#, fields: fields, to: &file)
        case .list(let elements):
            append(#","type":"list","elements":"#, each: elements, to: &file) {
                append("", $0, to: &$1)
            }
        case .set(let members):
            append(#","type":"set","members":"#, each: members, to: &file) {
                append("", $0, to: &$1)
            }
        case .sortedSet(let members):
            append(#","type":"zset","members":"#, each: members, to: &file) { member, file in
                append(#"{"member":"#, member.member, to: &file)
                // JSON has no number for infinity.
                let score = member.score.isFinite ? "\(member.score)" : #""\#(member.score)""#
                file += #","score":\#(score)}"#.utf8
            }
        case .stream(let items, let history):
            append(#","type":"stream","entries":"#, each: items, to: &file) { item, file in
                append(#"{"id":"\#(item.id)","fields":"#, fields: item.fields, to: &file)
                file.append(UInt8(ascii: "}"))
            }
            if !entry.groups.isEmpty {
                append(#","groups":"#, each: entry.groups, to: &file, append(_:to:))
            }
            if let history { append(history, entryCount: earlierElements + items.count, to: &file) }
        }
        if entry.hasMore { file += #","more":true"#.utf8 }
        endObject(expires: entry.expires, in: &file)
        file.append(0x0A)
    }

    /// Appends a stream's last ID and counters. Counters that an import can derive by itself are omitted, because
    /// release 0.4 refuses them.
    private static func append(_ history: StreamHistory, entryCount: Int, to file: inout Bytes) {
        file += #","lastId":"\#(history.lastID)""#.utf8
        if let id = history.greatestDeletedID, id != .zero {
            file += #","maxDeletedId":"\#(id)""#.utf8
        }
        if let count = history.entriesAdded, count != UInt64(entryCount) {
            file += #","entriesAdded":\#(count)"#.utf8
        }
    }

    private static func append(_ group: StreamGroup, to file: inout Bytes) {
        append(#"{"name":"#, group.name, to: &file)
        file += #","lastDeliveredId":"\#(group.lastDeliveredID)""#.utf8
        if let count = group.entriesRead { file += #","entriesRead":\#(count)"#.utf8 }
        append(#","consumers":"#, each: group.consumers, to: &file) { consumer, file in
            append(#"{"name":"#, consumer.name, to: &file)
            file += #","seenTime":\#(consumer.seenTime)}"#.utf8
        }
        append(#","pending":"#, each: group.pending, to: &file) { entry, file in
            append(#"{"id":"\#(entry.id)","consumer":"#, entry.consumer, to: &file)
            file += #","deliveryTime":\#(entry.deliveryTime)"#.utf8
            file += #","deliveryCount":\#(entry.deliveryCount)}"#.utf8
        }
        file.append(UInt8(ascii: "}"))
    }

    private static func append(_ label: String, fields: [KeyEntry.Field], to file: inout Bytes) {
        append(label, each: fields, to: &file) { field, file in
            append(#"{"field":"#, field.name, to: &file)
            append(#","value":"#, field.value, to: &file)
            endObject(expires: field.expires, in: &file)
        }
    }

    private static func append<Element>(
        _ label: String, each elements: [Element], to file: inout Bytes,
        _ write: (Element, inout Bytes) -> Void
    ) {
        file += label.utf8
        file.append(UInt8(ascii: "["))
        for (index, element) in elements.enumerated() {
            if index > 0 { file.append(UInt8(ascii: ",")) }
            write(element, &file)
        }
        file.append(UInt8(ascii: "]"))
    }

    private static func append(_ label: String, _ bytes: Bytes, to file: inout Bytes) {
        guard let text = FieldEncoding.mixed.encode(bytes, admitsControls: false) else {
            preconditionFailure("internal error: the mixed encoding rejected a value")
        }
        file += label.utf8
        JSONText.append(String(decoding: text, as: UTF8.self), to: &file)
    }

    private static func endObject(expires: UInt64?, in file: inout Bytes) {
        if let expires { file += #","expires":\#(expires)"#.utf8 }
        file.append(UInt8(ascii: "}"))
    }
}
