// Classifies system errors as storage faults.

import Glibc
import KVBase

extension StorageFault {
    public init(errno code: Int32) {
        self =
            switch code {
            case ENOSPC, EDQUOT: .full
            case EMFILE, ENFILE, ENOMEM: .exhausted
            default: .broken
            }
    }

    /// Classifies an error by its message, for libraries that provide nothing else.
    public init(words: String) {
        let transient = [ENOSPC, EDQUOT, EMFILE, ENFILE, ENOMEM].first {
            words.contains(String(cString: strerror($0)))
        }
        self = transient.map { StorageFault(errno: $0) } ?? .broken
    }
}
