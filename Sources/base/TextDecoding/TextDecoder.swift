// Turns the bytes of a file into UTF-8 text, with iconv(3).

import Glibc
import KVBase

/// Decodes one file, whole or in pieces. A byte order mark decides the encoding and is dropped. Without one, the file
/// has the encoding that the caller names. Nothing is guessed, and no byte is replaced or skipped. A NUL character is
/// an error, since UTF-16 without a mark would otherwise pass for UTF-8.
public final class TextDecoder {
    public static let defaultEncoding = "UTF-8"

    /// The mark of UTF-32LE begins with that of UTF-16LE, so it comes first.
    private static let byteOrderMarks: [(bytes: Bytes, encoding: String)] = [
        ([0xFF, 0xFE, 0, 0], "UTF-32LE"), ([0, 0, 0xFE, 0xFF], "UTF-32BE"),
        ([0xEF, 0xBB, 0xBF], "UTF-8"), ([0xFF, 0xFE], "UTF-16LE"), ([0xFE, 0xFF], "UTF-16BE"),
    ]
    private static let longestMarkBytes = 4
    private static let outputBytes = 64 << 10

    /// The encoding in use. A byte order mark changes it.
    public private(set) var encoding: String
    private var converter: iconv_t
    private var isAtStart = true
    /// The bytes that are not decoded yet: the start of the file, or a part of a character.
    private var pending: Bytes = []
    /// The position of `pending` in the file.
    private var offset = 0
    private var line = 1
    private var lastByte: UInt8 = 0

    /// `encoding` is any name that `iconv --list` prints, in any case.
    public init(encoding: String = defaultEncoding) throws(TextDecodingError) {
        converter = try Self.open(encoding)
        self.encoding = encoding
    }

    deinit { iconv_close(converter) }

    /// Decodes a whole file.
    public static func text(
        of bytes: Bytes, encoding: String = defaultEncoding
    ) throws(TextDecodingError) -> String {
        let decoder = try TextDecoder(encoding: encoding)
        var text: Bytes = []
        try decoder.decode(bytes, isLast: true, into: &text)
        return String(decoding: text, as: UTF8.self)
    }

    /// Appends the next piece of the file to `text`. Pieces may end within a character; `isLast` marks the end of the
    /// file. After an error, `text` has all that precedes the invalid bytes.
    public func decode(_ bytes: Bytes, isLast: Bool, into text: inout Bytes)
        throws(TextDecodingError)
    {
        pending += bytes
        if isAtStart {
            guard pending.count >= Self.longestMarkBytes || isLast else { return }
            try readByteOrderMark()
        }
        let start = text.count
        let (consumed, status) = convert(isLast: isLast, into: &text)
        pending.removeFirst(consumed)
        offset += consumed
        if let nul = text[start...].firstIndex(of: 0) {
            text.removeSubrange(nul...)
            throw .nulCharacter(line: line + Self.lineEnds(in: text[start...], after: lastByte))
        }
        let beyondUnicode = Self.firstBeyondUnicode(in: text, from: start)
        if let beyondUnicode {
            // Only UTF-8 gets here in practice, whose input is as long as its output.
            offset = max(0, offset - (text.count - beyondUnicode))
            pending = Bytes(text[beyondUnicode...])
            text.removeSubrange(beyondUnicode...)
        }
        line += Self.lineEnds(in: text[start...], after: lastByte)
        if text.count > start { lastByte = text[text.count - 1] }
        guard let byte = pending.first else { return }
        if beyondUnicode != nil || status != EINVAL {
            throw .invalidBytes(encoding: encoding, line: line, offset: offset, first: byte)
        }
        if isLast { throw .incompleteCharacter(encoding: encoding, line: line) }
    }

    private static func open(_ encoding: String) throws(TextDecodingError) -> iconv_t {
        // To iconv, an empty name is the encoding of the locale, and a slash begins options.
        guard !encoding.isEmpty, !encoding.contains("/"),
            let converter = iconv_open("UTF-8", encoding), Int(bitPattern: converter) != -1
        else { throw .unknownEncoding(encoding) }
        return converter
    }

    private func readByteOrderMark() throws(TextDecodingError) {
        isAtStart = false
        guard let mark = Self.byteOrderMarks.first(where: { pending.starts(with: $0.bytes) })
        else { return }
        let marked = try Self.open(mark.encoding)
        iconv_close(converter)
        (converter, encoding, offset) = (marked, mark.encoding, mark.bytes.count)
        pending.removeFirst(mark.bytes.count)
    }

    /// Returns how many bytes of `pending` were converted, and the `errno` with which iconv stopped, or 0.
    private func convert(isLast: Bool, into text: inout Bytes) -> (consumed: Int, status: Int32) {
        let converter = converter
        let output = UnsafeMutablePointer<CChar>.allocate(capacity: Self.outputBytes)
        defer { output.deallocate() }
        func step(
            _ input: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?,
            _ left: UnsafeMutablePointer<Int>?
        ) -> Int32 {
            var (end, free) = (Optional(output), Self.outputBytes)
            let status = iconv(converter, input, left, &end, &free) == -1 ? errno : 0
            text += UnsafeRawBufferPointer(start: output, count: Self.outputBytes - free)
            return status
        }
        var left = pending.count
        var status: Int32 = 0
        pending.withUnsafeMutableBytes { bytes in
            var input = bytes.baseAddress?.assumingMemoryBound(to: CChar.self)
            while left > 0, status == 0 || status == E2BIG { status = step(&input, &left) }
        }
        // Some encodings hold a letter back until they know that no accent follows it.
        if isLast, left == 0 { _ = step(nil, nil) }
        return (pending.count - left, status)
    }

    /// glibc lets code points above U+10FFFF pass, which are not text.
    private static func firstBeyondUnicode(in text: Bytes, from start: Int) -> Int? {
        (start..<text.count).first { text[$0] > 0xF4 || (text[$0] == 0xF4 && text[$0 + 1] > 0x8F) }
    }

    /// Counts LF, CR and CR LF. `previous` is the byte before `text`.
    private static func lineEnds(in text: ArraySlice<UInt8>, after previous: UInt8) -> Int {
        var (count, previous) = (0, previous)
        for byte in text {
            if byte == 0x0D || (byte == 0x0A && previous != 0x0D) { count += 1 }
            previous = byte
        }
        return count
    }
}
