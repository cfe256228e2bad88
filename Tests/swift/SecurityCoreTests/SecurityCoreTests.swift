import KVBase
import SecurityCore
import Testing

struct IdentityTests {
    @Test func readsWhatItWrites() {
        for kind in Identity.Kind.allCases {
            let identity = Identity(kind, "a-b_c.d~7@e")
            #expect(Identity(uri: identity.uri) == identity)
        }
        #expect(Identity(.node, "node-7").uri == "rangekeeper://node/node-7")
    }

    @Test(arguments: [
        "", "rangekeeper://node/", "rangekeeper://node/a/b", "rangekeeper://node/a b",
        "rangekeeper://nodes/a", "rangekeeper://node/ä", "RANGEKEEPER://node/a",
        "rangekeeper://node/a\0", "https://node/a", "rangekeeper://node/a?b",
        "rangekeeper://node/" + String(repeating: "a", count: 129),
    ])
    func refuses(_ uri: String) { #expect(Identity(uri: uri) == nil) }
}

struct JoinTokenTests {
    private let token = JoinToken(
        fingerprint: Bytes(0..<32), number: 0xFFFE, secret: Bytes(repeating: 0xFB, count: 16))

    /// Any function of the bytes will do here.
    private func sum(_ bytes: Bytes) -> UInt32 {
        bytes.reduce(7) { $0 &* 31 &+ UInt32($1) }
    }

    @Test func survivesHowPeopleSaveIt() throws {
        let text = token.text(checksum: sum)
        #expect(text.utf8.allSatisfy { $0 != UInt8(ascii: "/") && $0 != UInt8(ascii: "+") })
        let half = text.index(text.startIndex, offsetBy: 40)
        for saved in [
            text, text + "\n", "\u{FEFF}\(text)\r\n", "  \"\(text)\"",
            "\(text[..<half])\n  \(text[half...])",
        ] {
            #expect(try JoinToken(saved, checksum: sum) == token)
        }
    }

    @Test func saysWhatIsWrong() {
        let text = token.text(checksum: sum)
        var other = Array(text)
        other[30] = other[30] == "A" ? "B" : "A"
        for damaged in [String(text.dropLast()), text + "AAAA", String(other), "RKJ1."] {
            #expect {
                try JoinToken(damaged, checksum: sum)
            } throws: { "\($0)".contains("copy the whole token again") }
        }
        #expect {
            try JoinToken("password", checksum: sum)
        } throws: { "\($0)".contains("invalid join token") }
    }
}

struct UserTests {
    @Test func rightsAddUp() {
        let user = User(
            name: "app",
            rules: [
                AccessRule(GlobPattern(Bytes("shop:*".utf8)), .read),
                AccessRule(GlobPattern(Bytes("shop:cart:*".utf8)), [.write, .create]),
            ])
        #expect(user.permissions(on: Bytes("shop:price".utf8)) == .read)
        #expect(user.permissions(on: Bytes("shop:cart:7".utf8)) == [.read, .write, .create])
        #expect(user.permissions(on: Bytes("other".utf8)) == [])
    }

    @Test func rightsAsText() {
        #expect(TablePermissions("read,write") == [.read, .write])
        #expect(TablePermissions("all")?.text == "all")
        #expect(TablePermissions("write,read")?.text == "read,write")
        #expect(TablePermissions("reed") == nil)
        #expect(TablePermissions("") == nil)
    }

    @Test func rolesRise() {
        #expect(OperatorRole(named: "viewer")! < OperatorRole(named: "operator")!)
        #expect(OperatorRole.operator < .admin)
        #expect(OperatorRole(named: "root") == nil)
    }
}

struct SecurityStateTests {
    private let state = SecurityState(
        number: 9, mode: .accept, dialsSecurely: true,
        authorities: [
            CertificateAuthority(number: 1, .leaving, certificate: [1, 2]),
            CertificateAuthority(number: 2, .signing, certificate: []),
        ],
        revocations: [Revocation(identity: Identity(.node, "node-2"), through: 1_000)],
        users: [
            User(
                name: "anna", isEnabled: false, passwords: [[1], [2, 3]], role: .viewer,
                rules: [AccessRule(GlobPattern([42]), .all)])
        ])

    private func bytes(_ body: (inout ByteWriter) -> Void) -> Bytes {
        var writer = ByteWriter()
        body(&writer)
        return writer.take()
    }

    @Test func readsWhatItWrites() throws {
        let read = try ByteReader.decode(bytes(state.encode)) { (reader) throws(DatabaseError) in
            try SecurityState(from: &reader)
        }
        #expect(read == state)
        #expect(read.withoutPasswords.users[0].passwords.isEmpty)
        let admission = Admission(certificate: [1], hostCertificate: [2], state: state)
        let admitted = try ByteReader.decode(bytes(admission.encode)) {
            (reader) throws(DatabaseError) in try Admission(from: &reader)
        }
        #expect(admitted == admission)
    }

    @Test(arguments: [
        AdmissionRequest.Credential.token(number: 3, secret: [1, 2]), .password([9]),
        .renewal(certificate: [4]), .membership,
    ])
    func readsRequests(_ proof: AdmissionRequest.Credential) throws {
        let request = AdmissionRequest(
            identity: Identity(.router, "r1"), signingRequest: [5, 6], proof: proof,
            hosts: ["r1.example", "10.0.0.7"])
        let read = try ByteReader.decode(bytes(request.encode)) {
            (reader) throws(DatabaseError) in try AdmissionRequest(from: &reader)
        }
        #expect(read == request)
    }

    /// What is cut anywhere is refused, and traps nowhere.
    @Test func refusesWhatIsCut() {
        let whole = bytes(state.encode)
        for count in 0..<whole.count {
            #expect(throws: DatabaseError.self) {
                try ByteReader.decode(Bytes(whole.prefix(count))) {
                    (reader) throws(DatabaseError) in try SecurityState(from: &reader)
                }
            }
        }
    }

    @Test func revokesWhatWasIssuedBefore() {
        let node = Identity(.node, "node-2")
        func readBack(_ time: UInt64) -> UInt64 {
            CertificateSerial.issuedAt(CertificateSerial.make(at: time, drawn: .max))
        }
        #expect(state.isRevoked(node, issuedAt: readBack(1_000)))
        #expect(!state.isRevoked(node, issuedAt: readBack(1_001)))
        #expect(!state.isRevoked(Identity(.router, "node-2"), issuedAt: readBack(5)))
    }
}
