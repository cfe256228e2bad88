import Cryptography
import KVBase
import SecurityCore
import Testing

struct CertificateTests {
    private let rootSecret = Bytes(repeating: 7, count: 32)
    private let now: Int64 = 1_800_000_000

    @Test func aSealHasTheSameAuthorityEverywhere() {
        let (one, other) = (
            Signer(rootSecret: rootSecret, number: 1), Signer(rootSecret: rootSecret, number: 1)
        )
        #expect(one.certificate.publicKey == other.certificate.publicKey)
        #expect(
            Signer(rootSecret: rootSecret, number: 2).certificate.publicKey
                != one.certificate.publicKey)
        let holder = PrivateKey()
        let signed = one.sign(
            Identity(.node, "n"), publicKey: holder.publicKey, serial: 5, validity: now...now + 60)
        #expect(signed.isSigned(by: other.certificate))
        #expect(!signed.isSigned(by: Signer(rootSecret: rootSecret, number: 2).certificate))
    }

    /// The key of an authority must never become another one: every certificate rests on it.
    @Test func theKeyThatFollowsFromASealStays() {
        let digest = SHA256.digest(Signer(rootSecret: rootSecret, number: 1).certificate.publicKey)
        let text = digest.map { hex(UInt64($0), count: 2) }.joined()
        #expect(text == "17410ab63333fde420487566232da229a79cdea870bf4ec390b44ed4813fdd1d")
    }

    @Test func saysWhoHoldsIt() throws {
        let key = PrivateKey()
        let made = Signer(rootSecret: rootSecret, number: 1).sign(
            Identity(.router, "r-1"), publicKey: key.publicKey, serial: 1 << 62 | 9,
            validity: now...now + 3_600)
        let read = try #require(Certificate(der: made.der))
        #expect(read.identity == Identity(.router, "r-1"))
        #expect(read.serial == 1 << 62 | 9)
        #expect(read.validity == now...now + 3_600)
        #expect(read.publicKey == key.publicKey)
        let pem = Bytes("some remark\n".utf8) + made.pem + made.pem + Bytes("\n\n".utf8)
        #expect(Certificate.all(inPEM: pem)?.map(\.der) == [made.der, made.der])
        #expect(Certificate.all(inPEM: Bytes(made.pem.dropLast(60)))?.isEmpty != false)
        #expect(Certificate(der: Bytes(made.der.dropLast())) == nil)
        #expect(Certificate(der: made.der + [0]) == nil)
        #expect(Certificate(der: []) == nil)
    }

    @Test func keysGoThroughFiles() throws {
        let key = PrivateKey()
        let read = try #require(PrivateKey(pem: key.pem))
        #expect(read.publicKey == key.publicKey)
        #expect(PrivateKey(pem: Bytes("-----BEGIN PRIVATE KEY-----\nAAAA\n".utf8)) == nil)
    }

    @Test func requestsShowTheKey() {
        let key = PrivateKey()
        var request = key.signingRequest()
        #expect(SigningRequest.publicKey(request) == key.publicKey)
        request[request.count - 1] ^= 1
        #expect(SigningRequest.publicKey(request) == nil)
        #expect(SigningRequest.publicKey([1, 2, 3]) == nil)
    }

    @Test func signaturesAreOfTheHolder() {
        let (key, other) = (PrivateKey(), PrivateKey())
        let certificate = Signer(rootSecret: rootSecret, number: 1).sign(
            Identity(.user, "anna"), publicKey: key.publicKey, serial: 1, validity: now...now + 1)
        let message = Bytes("message".utf8)
        #expect(certificate.verifies(key.sign(message), of: message))
        #expect(!certificate.verifies(other.sign(message), of: message))
        #expect(!certificate.verifies(key.sign(message), of: [1]))
        #expect(!certificate.verifies([], of: message))
    }

    @Test(arguments: [
        ("kv.example.com", true), ("*.example.com", true), ("10.0.0.7", true), ("fe80::1", true),
        ("localhost", true), ("a_b.c", true), ("", false), ("*.com", false), ("a..b", false),
        ("a,DNS:b", false), ("a b", false), ("*", false), ("ex*mple.a.b", false),
        (String(repeating: "a", count: 64), false),
    ])
    func namesOfHosts(_ text: String, _ isRight: Bool) { #expect(Signer.isHost(text) == isRight) }
}

struct ForeignKeyTests {
    /// An authority of an operator's own may give other keys than ours.
    @Test func keysOfEachKindSign() throws {
        let pem = """
            -----BEGIN PRIVATE KEY-----
            MC4CAQAwBQYDK2VwBCIEIK9BKIVk3p56+ZPT/mri3ky39ZQwixWa2O+uE0xawBw3
            -----END PRIVATE KEY-----
            """
        let key = try #require(PrivateKey(pem: Bytes(pem.utf8)))
        let certificate = Signer(rootSecret: Bytes(repeating: 7, count: 32), number: 1).sign(
            Identity(.node, "n"), publicKey: key.publicKey, serial: 5, validity: 0...60)
        #expect(certificate.verifies(key.sign([1, 2]), of: [1, 2]))
        #expect(!certificate.verifies(key.sign([1, 2]), of: [1, 3]))
        // Controllers look at requests of whoever comes.
        #expect(SigningRequest.publicKey(key.signingRequest()) == nil)
        #expect(SigningRequest.publicKey(PrivateKey().signingRequest()) != nil)
    }

    /// Anybody can send one.
    @Test func aCertificateWithAnUnknownKindOfKeyIsNone() throws {
        let certificate = Signer(rootSecret: Bytes(repeating: 7, count: 32), number: 1).certificate
        // `id-ecPublicKey`, and another number in its place.
        let kind: Bytes = [0x06, 0x07, 0x2A, 0x86, 0x48, 0xCE, 0x3D, 0x02, 0x01]
        var der = certificate.der
        let index = try #require(
            (0..<der.count - kind.count).first { der[$0..<$0 + kind.count].elementsEqual(kind) })
        der[index + kind.count - 1] = 0x63
        #expect(Certificate(der: der) == nil)
    }
}

struct PasswordTests {
    @Test func matchesItselfOnly() {
        let verifier = Password.verifier(of: Bytes("secret".utf8))
        #expect(Password.matches(Bytes("secret".utf8), verifier))
        #expect(!Password.matches(Bytes("secreT".utf8), verifier))
        #expect(!Password.matches([], verifier))
        #expect(!Password.matches(Bytes("secret".utf8), Bytes(verifier.dropLast())))
        #expect(!Password.matches(Bytes("secret".utf8), []))
        #expect(Password.verifier(of: Bytes("secret".utf8)) != verifier)
    }

    /// It says itself what it costs to look: one that asks for too much lets nobody in, and ends nothing.
    @Test(arguments: [0, 1, 15, 16, 18, 255] as [UInt8])
    func itsCostIsBounded(_ bits: UInt8) {
        var verifier = Password.verifier(of: [1])
        verifier[0] = bits
        #expect(Password.isVerifier(verifier) == (1...15).contains(bits))
        #expect(!Password.matches([1], verifier))
    }

    @Test func anEmptyOneIsOneToo() {
        #expect(!Password.isVerifier([]))
        let verifier = Password.verifier(of: [])
        #expect(Password.matches([], verifier))
        #expect(!Password.matches([1], verifier))
    }
}
