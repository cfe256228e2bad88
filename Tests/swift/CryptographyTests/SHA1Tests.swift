import Cryptography
import KVBase
import Testing

@Suite struct SHA1Tests {
    @Test func digestsStartAsPublished() {
        #expect(SHA1.digest(Bytes()).starts(with: [0xda, 0x39, 0xa3, 0xee]))
        #expect(SHA1.digest(Bytes("abc".utf8)).starts(with: [0xa9, 0x99, 0x3e, 0x36]))
    }
}
