// Reads JSON with Jansson, for programs that do not link Foundation.

import CJansson
import KVBase

/// Reads the top-level fields of a JSON document. An array has none.
final class JSONFields {
    private let root: UnsafeMutablePointer<json_t>

    /// Parses `document`. Returns nil unless it is a valid JSON object or array.
    init?(_ document: Bytes) {
        guard
            let root = json_loadb(
                document.map { CChar(truncatingIfNeeded: $0) }, document.count, 0, nil)
        else { return nil }
        self.root = root
    }

    deinit { json_delete(root) }

    /// Whether the document has a top-level field `key` whose value is not null.
    func has(_ key: String) -> Bool { field(key) { $0.pointee.type != JSON_NULL } ?? false }

    func string(_ key: String) -> String? {
        field(key) { json_string_value($0).map { String(cString: $0) } }
    }

    func integer(_ key: String) -> Int? {
        field(key) { $0.pointee.type == JSON_INTEGER ? Int(json_integer_value($0)) : nil }
    }

    private func field<Value>(_ key: String, _ read: (UnsafeMutablePointer<json_t>) -> Value?)
        -> Value?
    {
        withExtendedLifetime(self) { json_object_get(root, key).flatMap(read) }
    }
}
