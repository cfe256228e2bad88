import Cryptography
import KVBase
import SecurityCore
import Testing

struct RootSecretTests {
    private let old = Bytes(repeating: 7, count: 32)
    private let new = Bytes(repeating: 9, count: 32)

    private func authority(_ secret: Bytes, _ number: UInt32) -> CertificateAuthority {
        CertificateAuthority(
            number: number, .signing,
            certificate: Signer(rootSecret: secret, number: number).certificate.der)
    }

    @Test func findsTheSecretOfEachAuthority() {
        let (first, second) = (authority(old, 1), authority(new, 2))
        for known in [first, second] {
            let signer = RootSecret.signer(for: known, rootSecret: old + new)
            #expect(signer?.certificate.publicKey == Certificate(der: known.certificate)?.publicKey)
        }
        #expect(RootSecret.signer(for: second, rootSecret: old) == nil)
        #expect(RootSecret.signer(for: first, rootSecret: []) == nil)
        #expect(RootSecret.signer(for: first, rootSecret: Bytes(old.dropLast())) == nil)
        let foreign = CertificateAuthority(number: 0, .signing, certificate: first.certificate)
        #expect(RootSecret.signer(for: foreign, rootSecret: old) == nil)
        #expect(
            RootSecret.newest(old + new, number: 3)?.certificate.publicKey
                == Signer(rootSecret: new, number: 3).certificate.publicKey)
    }

    /// A machine that was off while the authority was exchanged knows only the one before.
    @Test func theNextAuthorityIsShownWithTheWordOfTheOneBefore() throws {
        var (first, second) = (authority(old, 1), authority(new, 2))
        first.phase = .leaving
        let state = SecurityState(authorities: [first, second])
        let signer = try #require(RootSecret.signing(in: state, rootSecret: old + new))
        let key = PrivateKey()
        let now: Int64 = 1_800_000_000
        let own = signer.sign(
            Identity(.controller, "c"), publicKey: key.publicKey, serial: 1 << 40,
            validity: 1_577_836_800...now * 2)
        for known in [first, second] {
            let trusted = try #require(Certificate(der: known.certificate))
            let context = try TLSContext(.dials, chain: [], key: nil, authorities: [trusted])
            #expect(context.objection(to: [own, signer.certificate]) == nil, "\(known.number)")
        }
        second.phase = .coming
        first.phase = .signing
        let before = RootSecret.signing(
            in: SecurityState(authorities: [first, second]), rootSecret: old)
        #expect(before?.certificate.publicKey == Certificate(der: first.certificate)?.publicKey)
    }

    /// The newest stands last: the next authority follows from it.
    @Test func takesOverWhatAnotherControllerHas() {
        let authorities = [authority(old, 1), authority(new, 2)]
        let drawn = Bytes(repeating: 3, count: 32)
        for (own, offered, joined) in [
            (old, new, old + new), (new, old, old + new), ([], old + new, old + new),
            (old + new, old, old + new), (new + drawn, old, old + new + drawn),
            // No authority follows from it: a thief may have drawn it.
            (old, new + drawn, old + new), (old + new, old + drawn, old + new), (old, [1], old),
        ] as [(Bytes, Bytes, Bytes)] {
            #expect(RootSecret.joined(own, with: offered, for: authorities) == joined)
        }
    }

    @Test func keepsWhatIsNeeded() {
        let (first, second) = (authority(old, 1), authority(new, 2))
        #expect(RootSecret.trimmed(old + new, to: [first, second]) == old + new)
        #expect(RootSecret.trimmed(old + new, to: [second]) == new)
        #expect(RootSecret.trimmed(old, to: []) == old)
        #expect(
            !RootSecret.isValid([]) && !RootSecret.isValid([1])
                && RootSecret.isValid(RootSecret.generate()))
    }
}
