import KVBase
import TestKit
import Testing

struct EncodingVersionTests {
    private func magic(_ text: String) -> UInt64 {
        Array(text.utf8).withUnsafeBytes { UInt64(littleEndian: $0.loadUnaligned(as: UInt64.self)) }
    }

    private func refusal(_ found: String, known: String) -> DatabaseError? {
        EncodingVersion.newer("/data/file", magic: magic(found), known: magic(known))
    }

    @Test func aLaterVersionIsNamedWithTheOwn() {
        let error = refusal("RKFORM12", known: "RKFORM02")
        #expect(error?.fault == .newer && error?.code == .invalidRequest)
        #expect(Golden.mismatch(error?.message, "newer format") == nil)
    }

    @Test(arguments: ["RKFORM02", "RKFORM01", "RKOTHR03", "RKFORM0:", "RKFORM\0\0"])
    func nothingElseIsOne(found: String) {
        #expect(refusal(found, known: "RKFORM02") == nil)
    }
}
