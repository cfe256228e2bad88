import KVBase
import Testing
import TextDecoding

@Suite struct TextDecoderTests {
    private static let sample = "Łódź 😀\r\n"

    private static func units(_ values: [UInt32], width: Int, isBig: Bool) -> Bytes {
        values.flatMap { value -> Bytes in
            let little = (0..<width).map { UInt8(truncatingIfNeeded: value >> (8 * $0)) }
            return isBig ? little.reversed() : little
        }
    }

    private func inPieces(_ bytes: Bytes, of size: Int, encoding: String = "UTF-8") throws -> String
    {
        let decoder = try TextDecoder(encoding: encoding)
        var text: Bytes = []
        for start in stride(from: 0, to: bytes.count, by: size) {
            try decoder.decode(Bytes(bytes[start...].prefix(size)), isLast: false, into: &text)
        }
        try decoder.decode([], isLast: true, into: &text)
        return String(decoding: text, as: UTF8.self)
    }

    @Test(arguments: [1, 3, 1000]) func aByteOrderMarkDecides(size: Int) throws {
        let marked = "\u{FEFF}" + Self.sample
        var files = [Bytes(marked.utf8)]
        for isBig in [false, true] {
            files.append(Self.units(marked.utf16.map { UInt32($0) }, width: 2, isBig: isBig))
            files.append(Self.units(marked.unicodeScalars.map(\.value), width: 4, isBig: isBig))
        }
        for file in files {
            #expect(try inPieces(file, of: size, encoding: "latin1") == Self.sample)
        }
    }

    @Test func anyEncodingCanBeNamed() throws {
        #expect(try inPieces([0xA3, 0xF3, 0x64, 0x9F], of: 1, encoding: "windows-1250") == "Łódź")
        #expect(try inPieces([0x8C, 0xB3, 0x93, 0xFA], of: 1, encoding: "Shift_JIS") == "元日")
        // This encoding holds its last letter back.
        #expect(try TextDecoder.text(of: [0x61], encoding: "windows-1258") == "a")
        #expect(try TextDecoder.text(of: []) == "")
        let long = try TextDecoder.text(
            of: Bytes(repeating: 0x80, count: 99_999), encoding: "cp1252")
        #expect(long == String(repeating: "€", count: 99_999))
    }

    @Test(arguments: ["", "klingon", "UTF-8//IGNORE"]) func anUnknownName(name: String) {
        #expect(throws: TextDecodingError.unknownEncoding(name)) { try TextDecoder(encoding: name) }
    }

    @Test(
        arguments: [[0xE9, 0x20], [0xED, 0xA0, 0x80], [0xC0, 0x80], [0xF4, 0x90, 0x80, 0x80]]
            as [Bytes])
    func invalidBytesHaveAPosition(bytes: Bytes) {
        let error = TextDecodingError.invalidBytes(
            encoding: "UTF-8", line: 4, offset: 8, first: bytes[0])
        for size in [1, 100] {
            #expect(throws: error) {
                try inPieces(Bytes("é\r\n\r\ra\u{20}".utf8) + bytes, of: size)
            }
        }
    }

    @Test func nothingIsGuessed() {
        #expect(throws: TextDecodingError.nulCharacter(line: 1)) {
            try TextDecoder.text(of: [0x61, 0, 0x0A, 0])
        }
        #expect(throws: TextDecodingError.incompleteCharacter(encoding: "UTF-16LE", line: 1)) {
            try TextDecoder.text(of: [0xFF, 0xFE, 0x61, 0, 0x62])
        }
    }
}
