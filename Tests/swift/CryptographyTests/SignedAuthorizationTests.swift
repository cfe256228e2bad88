import Cryptography
import KVBase
import SecurityCore
import Testing

struct SignedAuthorizationTests {
    private let signer = Signer(rootSecret: Bytes(repeating: 7, count: 32), number: 1)
    private let key = PrivateKey()
    private let anna = Identity(.user, "anna")
    private let now: UInt64 = 1_800_000_000

    private let state = SecurityState(number: 1, mode: .accept)

    private func certificate(_ signer: Signer, _ validity: ClosedRange<Int64>) -> Certificate {
        signer.sign(
            anna, publicKey: key.publicKey,
            serial: CertificateSerial.make(at: now * 1_000, drawn: 5), validity: validity)
    }

    private func proof(_ certificate: Certificate? = nil, at time: UInt64? = nil) -> String {
        let own = self.certificate(signer, Int64(now) - 10...Int64(now) + 3_600)
        return SignedAuthorization.make(
            "GET", "/debug/log", certificate ?? own, key, now: time ?? now)
    }

    private func read(
        _ proof: String, _ method: String = "GET", _ path: String = "/debug/log",
        _ state: SecurityState? = nil
    ) throws -> Identity {
        try SignedAuthorization.read(
            proof, method, path, state ?? self.state,
            issuers: Issuers(trusted: [signer.certificate]), now: now)
    }

    @Test func saysWhoAsks() throws {
        #expect(try read(proof()) == anna)
        #expect(try read(proof(at: now - 60)) == anna)
        #expect(try read(proof(at: now + 60)) == anna)
    }

    private func refuses(_ cause: String, _ body: () throws -> Identity) {
        #expect {
            try body()
        } throws: { error in
            let error = error as? DatabaseError
            return error?.code == .unauthenticated && error?.message.contains(cause) == true
        }
    }

    @Test func isGoodForOnePageAndAMinute() {
        refuses("another page") { try read(proof(), "POST") }
        refuses("another page") { try read(proof(), "GET", "/debug/queues") }
        refuses("signature has expired") { try read(proof(at: now - 61)) }
        refuses("signature has expired") { try read(proof(at: .max)) }
    }

    @Test func restsOnACertificateThatHolds() {
        let validity = Int64(now) - 10...Int64(now) + 3_600
        let stranger = Signer(rootSecret: Bytes(repeating: 8, count: 32), number: 1)
        refuses("unknown CA") { try read(proof(certificate(stranger, validity))) }
        refuses("has expired, or") { try read(proof(certificate(signer, 0...Int64(now) - 1))) }
        var later = state
        later.revocations = [Revocation(identity: anna, through: now * 1_000)]
        refuses("revoked") { try read(proof(), "GET", "/debug/log", later) }
        // Signed by somebody else's key.
        let foreign = SignedAuthorization.make(
            "GET", "/debug/log", certificate(signer, validity), PrivateKey(), now: now)
        refuses("another page") { try read(foreign) }
    }

    @Test func whatIsDamagedIsNone() {
        let whole = proof()
        for text in ["", "Bearer x", "Rangekeeper ", "Rangekeeper AAAA", String(whole.dropLast(8))]
        {
            refuses("invalid signed authorization") { try read(text) }
        }
    }
}
