import KVBase
import TextDecoding

/// Decodes the pieces of a file, and holds back an error until the text before it has been parsed.
struct FileDecoder {
    /// The error that has stopped decoding, if there is one.
    var problem: TextDecodingError? {
        if case .failure(let error) = state { error } else { nil }
    }

    private var state: Result<TextDecoder, TextDecodingError>

    init(encoding: String = TextDecoder.defaultEncoding) {
        state = Result { () throws(TextDecodingError) in try TextDecoder(encoding: encoding) }
    }

    mutating func decode(_ bytes: Bytes, isLast: Bool, into text: inout Bytes) {
        do throws(TextDecodingError) {
            try state.get().decode(bytes, isLast: isLast, into: &text)
        } catch {
            state = .failure(error)
        }
    }
}
