import Glibc
import KVBase
import SecurityCore
import Testing

@testable import Cryptography

/// Two sessions with nothing but bytes between them.
private final class Wire {
    let client: TLSSession
    let server: TLSSession
    private(set) var atClient: Bytes = []
    private(set) var atServer: Bytes = []
    private let buffer = UnsafeMutableRawBufferPointer.allocate(
        byteCount: TLSSession.bufferedBytesMax, alignment: 1)
    /// The most that arrives at once.
    private let pieceBytes: Int

    init(_ client: TLSContext, _ server: TLSContext, host: String? = nil, pieceBytes: Int = 700) {
        self.client = TLSSession(client, host: host)
        self.server = TLSSession(server)
        self.pieceBytes = pieceBytes
    }

    deinit { buffer.deallocate() }

    /// Until nobody has anything to say.
    func run() throws(DatabaseError) {
        while true {
            let (up, down) = (client.output(), server.output())
            if up.isEmpty, down.isEmpty { return }
            try give(up, to: server) { atServer += $0 }
            try give(down, to: client) { atClient += $0 }
        }
    }

    func give(
        _ bytes: Bytes, to side: TLSSession, _ plain: (UnsafeRawBufferPointer) -> Void
    ) throws(DatabaseError) {
        for start in stride(from: 0, to: bytes.count, by: pieceBytes) {
            try Bytes(bytes[start..<min(start + pieceBytes, bytes.count)]).withRawBytes {
                (piece) throws(DatabaseError) in
                try side.receive(piece, into: buffer) { bytes in
                    plain(bytes)
                    return true
                }
            }
        }
    }

    func shake() throws(DatabaseError) {
        try client.begin()
        try run()
    }
}

extension TLSSession {
    fileprivate func send(_ bytes: Bytes) throws(DatabaseError) {
        try bytes.withRawBytes { (bytes) throws(DatabaseError) in try send(bytes) }
    }
}

struct TLSTests {
    private let signer = Signer(rootSecret: Bytes(repeating: 1, count: 32), number: 1)
    private let now = Int64(time(nil))

    private func member(
        _ identity: Identity, by signer: Signer? = nil, validity: ClosedRange<Int64>? = nil
    ) -> (chain: [Certificate], key: PrivateKey) {
        let key = PrivateKey()
        let certificate = (signer ?? self.signer).sign(
            identity, publicKey: key.publicKey, serial: 1,
            validity: validity ?? now - 3_600...now + 3_600)
        return ([certificate], key)
    }

    private func context(
        _ side: TLSContext.Side, _ member: (chain: [Certificate], key: PrivateKey)?,
        trusts signers: [Signer]
    ) throws(DatabaseError) -> TLSContext {
        try TLSContext(
            side, chain: member?.chain ?? [], key: member?.key,
            authorities: signers.map(\.certificate))
    }

    @Test(arguments: [1, 700, 1 << 20])
    func bothSidesKnowEachOther(_ pieceBytes: Int) throws {
        let wire = Wire(
            try context(.dials, member(Identity(.node, "a")), trusts: [signer]),
            try context(.accepts(asks: true), member(Identity(.node, "b")), trusts: [signer]),
            pieceBytes: pieceBytes)
        try wire.shake()
        #expect(wire.server.peerCertificate?.identity == Identity(.node, "a"))
        #expect(wire.client.peerCertificate?.identity == Identity(.node, "b"))
        let large = Bytes((0..<100_000).map { UInt8(truncatingIfNeeded: $0 / 7) })
        try wire.client.send([1, 2, 3])
        try wire.client.send(large)
        try wire.server.send(large)
        try wire.run()
        #expect(wire.atServer == [1, 2, 3] + large)
        #expect(wire.atClient == large)
        #expect(!wire.server.hasPeerEnded)
        wire.client.end()
        try wire.run()
        #expect(wire.server.hasPeerEnded)
    }

    @Test(arguments: [1, 700, 1 << 20])
    func keysChangeBetweenRecords(_ pieceBytes: Int) throws {
        let wire = try standing(pieceBytes: pieceBytes)
        var sent: Bytes = []
        for number in 0..<40 {
            let text = Bytes(repeating: UInt8(number), count: number * 1_000)
            try wire.client.send(text)
            try wire.server.send(text)
            if number % 7 == 3 {
                wire.client.updateKeys(ofBothSides: number % 2 == 0)
            }
            if number % 5 == 1 {
                wire.server.updateKeys(ofBothSides: number % 2 == 1)
            }
            if number % 3 == 0 { try wire.run() }
            sent += text
        }
        try wire.run()
        #expect(wire.atServer == sent)
        #expect(wire.atClient == sent)
    }

    /// Whoever changes a record, or lets one out, or sends one twice, ends the connection, and both sides know.
    @Test(arguments: ["changed", "lost", "repeated", "longer"])
    func recordsComeAsTheyWereSent(_ harm: String) throws {
        let wire = try standing()
        try wire.client.send([1, 2, 3])
        var first = wire.client.output()
        try wire.client.send([4])
        let second = wire.client.output()
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: TLSSession.bufferedBytesMax, alignment: 1)
        defer { buffer.deallocate() }
        switch harm {
        case "changed": first[6] ^= 1
        case "lost": first = []
        case "repeated": first += first
        default: first[3] = 0xFF
        }
        #expect {
            try (first + second).withRawBytes { (bytes) throws(DatabaseError) in
                try wire.server.receive(bytes, into: buffer) { _ in true }
            }
        } throws: { ($0 as? DatabaseError)?.code == .malformed }
        guard harm != "longer" else { return }
        #expect {
            try wire.run()
        } throws: { "\($0)".contains("the peer sent a TLS alert: bad record mac") }
    }

    private func standing(pieceBytes: Int = 700) throws -> Wire {
        let wire = Wire(
            try context(.dials, nil, trusts: [signer]),
            try context(.accepts(asks: false), member(Identity(.node, "b")), trusts: []),
            pieceBytes: pieceBytes)
        try wire.shake()
        return wire
    }

    // Records that OpenSSL never produces are tested in Tests/integration/test_tls_records.py.

    @Test func dataBeforeABadRecordIsDeliveredAndNothingIsSentAfterIt() throws {
        let wire = try standing()
        try wire.client.send([5])
        try wire.client.send([6])
        var (bytes, received) = (wire.client.output(), Bytes())
        bytes[bytes.count - 1] ^= 1
        #expect {
            try wire.give(bytes, to: wire.server) { received += $0 }
        } throws: { ($0 as? DatabaseError)?.code == .malformed }
        #expect(received == [5])
        #expect(throws: DatabaseError.self) { try wire.server.send([1]) }
        #expect { try wire.run() } throws: { "\($0)".contains("the peer sent a TLS alert") }
    }

    @Test(arguments: [(1, 23), (16_385, 16_429)])
    func bothSidesUpdateTheirKeysAtTheRecordLimit(count: Int, encrypted: Int) throws {
        let wire = try standing()
        let text = (0..<count).map { UInt8(truncatingIfNeeded: $0 / 7) }
        func bytesOnWire(from sender: TLSSession, to receiver: TLSSession) throws -> Int {
            try sender.send(text)
            let bytes = sender.output()
            var received: Bytes = []
            try wire.give(bytes, to: receiver) { received += $0 }
            #expect(received == text)
            return bytes.count
        }
        let keyUpdateBytes = 27
        wire.client.recordsSent = TLSSession.recordsPerKey - 1
        for extra in [0, keyUpdateBytes, 0] {
            #expect(try bytesOnWire(from: wire.client, to: wire.server) == encrypted + extra)
            #expect(try bytesOnWire(from: wire.server, to: wire.client) == encrypted + extra)
        }
    }

    @Test func newKeysAreBoundedInOneReadingOnly() throws {
        let wire = try standing(pieceBytes: 1 << 20)
        func renew(times: Int) throws {
            for _ in 0..<times { wire.client.updateKeys(ofBothSides: true) }
            try wire.run()
        }
        try renew(times: 64)
        try renew(times: 64)
        #expect(throws: DatabaseError.self) { try renew(times: 65) }
    }

    /// As an event loop has it: what came lies in the buffer that it is opened into.
    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func recordsAreOpenedInTheBufferThatTheyCameIn(seed: UInt64) throws {
        let wire = try standing()
        var random = SeededRandom(seed: seed)
        var (sent, received): (Bytes, Bytes) = ([], [])
        for number in 0..<UInt8(60) {
            let text = Bytes(repeating: number, count: Int(random.below(1 << random.below(17))))
            try wire.client.send(text)
            sent += text
        }
        let room = 60_000
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: TLSSession.bufferedBytesMax + room, alignment: 1)
        defer { buffer.deallocate() }
        var rest = wire.client.output()[...]
        while !rest.isEmpty {
            let piece = rest.prefix(min(room, 1 + Int(random.below(1 << random.below(18)))))
            rest = rest.dropFirst(piece.count)
            let place = UnsafeMutableRawBufferPointer(
                rebasing: buffer[TLSSession.bufferedBytesMax...].prefix(piece.count))
            piece.withUnsafeBytes { place.copyMemory(from: $0) }
            try wire.server.receive(UnsafeRawBufferPointer(place), into: buffer) {
                received += $0
                return true
            }
        }
        #expect(received == sent)
    }

    @Test func whoHasNoneIsNobody() throws {
        let wire = Wire(
            try context(.dials, nil, trusts: [signer]),
            try context(.accepts(asks: true), member(Identity(.node, "b")), trusts: [signer]))
        try wire.shake()
        #expect(wire.server.isEstablished)
        #expect(wire.server.peerCertificate == nil)
    }

    @Test func theOtherSideIsRefused() throws {
        let stranger = Signer(rootSecret: Bytes(repeating: 2, count: 32), number: 1)
        let member = member(Identity(.node, "a"), by: stranger)
        let accepts = TLSContext.Side.accepts(asks: true)
        for (client, server) in [
            (
                try context(.dials, member, trusts: [signer]),
                try context(accepts, self.member(Identity(.node, "b")), trusts: [signer])
            ),
            (
                try context(.dials, nil, trusts: [signer]),
                try context(accepts, member, trusts: [stranger])
            ),
        ] {
            #expect {
                try Wire(client, server).shake()
            } throws: { ($0 as? DatabaseError)?.code == .unauthenticated }
        }
    }

    /// A list that happens to be empty opens nothing.
    @Test func whoTrustsNobodyTakesNobody() throws {
        let server = try context(
            .accepts(asks: true), member(Identity(.node, "b")), trusts: [signer])
        #expect {
            try Wire(try context(.dials, nil, trusts: []), server).shake()
        } throws: { ($0 as? DatabaseError)?.code == .unauthenticated }
        let wire = Wire(try context(.dialsAnybody, nil, trusts: []), server)
        try wire.shake()
        #expect(wire.client.peerChain.first?.identity == Identity(.node, "b"))
        #expect(wire.client.peerCertificate == nil, "nothing is proven")
    }

    /// Which is not trusted itself: operators may name the authority between only.
    @Test func anAuthorityNeedsNoneAboveIt() throws {
        let between = Signer(rootSecret: Bytes(repeating: 2, count: 32), number: 2).crossSigned(
            by: signer)
        let server = member(Identity(.node, "b"), by: between)
        let wire = Wire(
            try context(.dials, nil, trusts: [between]),
            try context(.accepts(asks: true), server, trusts: [between]))
        try wire.shake()
        #expect(wire.client.peerCertificate?.identity == Identity(.node, "b"))
    }

    @Test func anEndedCertificateIsRefused() throws {
        let ended = member(Identity(.node, "a"), validity: now - 100...now - 50)
        let wire = Wire(
            try context(.dials, ended, trusts: [signer]),
            try context(.accepts(asks: true), member(Identity(.node, "b")), trusts: [signer]))
        #expect {
            try wire.shake()
        } throws: { "\($0)".contains("expired, by this machine's clock") }
    }

    @Test func aCertificateOfTheFutureTellsOfTheClock() throws {
        let server = member(Identity(.node, "b"), validity: now + 3_600...now + 7_200)
        let wire = Wire(
            try context(.dials, nil, trusts: [signer]),
            try context(.accepts(asks: true), server, trusts: [signer]))
        #expect {
            try wire.shake()
        } throws: { "\($0)".contains("not yet valid, by this machine's clock") }
    }

    @Test func clientsLookForTheHost() throws {
        let key = PrivateKey()
        let certificate = signer.sign(
            hosts: ["kv.example.com", "10.1.2.3"], publicKey: key.publicKey, serial: 1,
            validity: now - 60...now + 60)
        let server = try TLSContext(
            .accepts(asks: false), chain: [certificate], key: key, authorities: [])
        let client = try context(.dials, nil, trusts: [signer])
        try Wire(client, server, host: "kv.example.com").shake()
        #expect(throws: DatabaseError.self) {
            try Wire(client, server, host: "kv.example.org").shake()
        }
    }

    @Test func anAuthorityIsKnownByItsFingerprint() throws {
        let one = member(Identity(.controller, "c"))
        let server = try TLSContext(
            .accepts(asks: true), chain: one.chain + [signer.certificate], key: one.key,
            authorities: [signer.certificate])
        func dial(_ fingerprint: Bytes) throws(DatabaseError) -> Wire {
            let wire = Wire(
                try TLSContext(
                    .dials, chain: [], key: nil, authorities: [], fingerprint: fingerprint), server)
            try wire.shake()
            return wire
        }
        let wire = try dial(SHA256.digest(signer.certificate.publicKey))
        #expect(wire.client.peerCertificate?.identity == Identity(.controller, "c"))
        #expect(wire.client.peerChain.map(\.der) == [one.chain[0].der, signer.certificate.der])
        #expect {
            try dial(SHA256.digest(PrivateKey().publicKey))
        } throws: { ($0 as? DatabaseError)?.code == .unauthenticated }
    }

    @Test func theBeginningTellsTLSFromOthers() {
        #expect(TLSSession.isBegun(by: [22, 3, 1, 2, 0]) == true)
        #expect(TLSSession.isBegun(by: [22, 3]) == nil)
        #expect(TLSSession.isBegun(by: []) == nil)
        // A frame of 278 bytes, and a command.
        #expect(TLSSession.isBegun(by: [22, 1, 0, 0]) == false)
        #expect(TLSSession.isBegun(by: Bytes("PING".utf8)) == false)
    }

    @Test func whatIsNoTLSIsRefused() throws {
        let session = TLSSession(
            try context(.accepts(asks: false), member(Identity(.node, "b")), trusts: []))
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 64, alignment: 1)
        defer { buffer.deallocate() }
        #expect {
            try Bytes("*1\r\n$4\r\nPING\r\n".utf8).withRawBytes {
                (bytes) throws(DatabaseError) in
                try session.receive(bytes, into: buffer) { _ in true }
            }
        } throws: { ($0 as? DatabaseError)?.code == .malformed }
    }

    @Test func keyAndCertificateGoTogether() {
        let one = member(Identity(.node, "a"))
        #expect(throws: DatabaseError.self) {
            try TLSContext(.dials, chain: one.chain, key: PrivateKey(), authorities: [])
        }
    }
}
