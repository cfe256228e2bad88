import Cryptography
import KVBase
import Testing

@Suite struct EncryptedBlockTests {
    private let key = Bytes(0..<32)

    /// Test case 14 of the submission of GCM: a key and a nonce of zeros, 16 bytes of zeros.
    @Test func isTheStandardsCipher() {
        let sealed = EncryptedBlock.seal(
            Bytes(repeating: 0, count: 16), key: Bytes(repeating: 0, count: 32), number: 0,
            bound: [])
        #expect(
            HexText.encode(sealed)
                == "cea7403d4d606b6e074ec5d3baf39d18d0d1c8a799996bf0265b98b5d48ab919")
    }

    @Test func opensWithAllThatItWasSealedWith() {
        let sealed = EncryptedBlock.seal([1, 2, 3], key: key, number: 7, bound: [9])
        #expect(sealed.count == 3 + EncryptedBlock.tagByteCount)
        #expect(EncryptedBlock.open(sealed, key: key, number: 7, bound: [9]) == [1, 2, 3])
        #expect(EncryptedBlock.open(sealed, key: key, number: 8, bound: [9]) == nil)
        #expect(EncryptedBlock.open(sealed, key: key, number: 7, bound: [8]) == nil)
        #expect(EncryptedBlock.open(sealed, key: key.reversed(), number: 7, bound: [9]) == nil)
        for index in sealed.indices {
            var damaged = sealed
            damaged[index] ^= 1
            #expect(EncryptedBlock.open(damaged, key: key, number: 7, bound: [9]) == nil)
        }
        #expect(EncryptedBlock.open([1], key: key, number: 7, bound: [9]) == nil)
    }
}
