// Classifies the updates whose effect does not depend on the current value.

import ValueCore

extension ValueUpdate {
    /// Whether the update needs the current value. Otherwise that matters only to a response that
    /// reports whether there was one.
    var needsPresent: Bool {
        switch change {
        case .set: lifetime == .kept || !options.isEmpty
        case .remove: !options.isEmpty
        case .keep, .add, .addDecimal, .append, .overwrite: true
        }
    }
}

extension RecordUpdate {
    /// Whether applying the update requires reading the current record. Any update does if the key
    /// may name a table.
    var needsPresent: Bool {
        switch action {
        case .value(let update): update.needsPresent
        case .replace(_, let options): !options.isEmpty
        case .fields, .claim, .release, .expire: true
        }
    }
}
