import Cryptography
import Glibc
import KVBase
import ReplicatedLog
import SecurityCore
import SecurityFiles
import Synchronization
import TestKit
import Testing

@testable import Trust

/// The process dies at some call: nothing more of what it wanted happens.
private final class Life: Sendable {
    private let callsLeft: Mutex<Int>
    /// Directories, in the order in which they were to be durable.
    let synchronized = Mutex<[String]>([])

    init(calls: Int) { callsLeft = Mutex(calls) }

    var isOver: Bool { callsLeft.withLock { $0 <= 0 } }

    private func lives() -> Bool {
        callsLeft.withLock { left in
            left -= 1
            return left >= 0
        }
    }

    var operations: FileOperations {
        let real = SecurityDirectory.privateFiles
        var operations = real
        operations.create = { self.lives() ? real.create($0) : -EIO }
        operations.write = { self.lives() ? real.write($0, $1, $2, $3) : -Int(EIO) }
        operations.synchronize = { self.lives() ? real.synchronize($0) : EIO }
        operations.rename = { self.lives() ? real.rename($0, $1) : EIO }
        operations.remove = { self.lives() ? real.remove($0) : EIO }
        operations.synchronizeDirectory = { path in
            self.synchronized.withLock { $0.append(path) }
            return self.lives() ? real.synchronizeDirectory(path) : EIO
        }
        return operations
    }
}

@Suite struct SecurityDirectoryTests {
    private let authorities = Authorities()
    private let place = TemporaryDirectory()
    private var security: String { place.path + "/security" }

    /// What a controller has, which has everything.
    private func content() throws -> SecurityDirectory.Content {
        var content = SecurityDirectory.Content()
        content.key = PrivateKey()
        let request = AdmissionRequest(
            identity: Identity(.controller, "controller-1"),
            signingRequest: content.key!.signingRequest(), proof: .membership)
        let admission = try authorities.admission(request, at: wallClock())
        content.chain = [Certificate(der: admission.certificate)!, authorities.signer.certificate]
        content.hostChain = content.chain
        content.state = admission.state
        content.rootSecret = rootSecret
        return content
    }

    /// Killed at every step of a join, a daemon finds what it needs to go on: its key once that was durable, and with a
    /// certificate everything else.
    @Test func aKillAtAnyStepLosesNothing() throws {
        for calls in 0... {
            let own = TemporaryDirectory()
            let life = Life(calls: calls)
            let directory = SecurityDirectory(
                [own.path + "/security"], operations: life.operations)
            let wanted = try content()
            var hasKey = false
            do throws(DatabaseError) {
                try directory.write(wanted, [.key])
                hasKey = true
                try directory.write(wanted, [.state, .seal, .host, .certificate])
            } catch {}
            let found = try SecurityDirectory(directory.paths).read()
            #expect(found.remarks == [])
            #expect(!hasKey || found.content.key?.publicKey == wanted.key?.publicKey)
            if !found.content.chain.isEmpty {
                #expect(found.content.chain.map(\.der) == wanted.chain.map(\.der))
                #expect(found.content.hostChain.map(\.der) == wanted.hostChain.map(\.der))
                #expect(
                    found.content.state == wanted.state && found.content.rootSecret == rootSecret)
            }
            if !life.isOver {
                #expect(!found.content.chain.isEmpty, "it lived to the end")
                return
            }
        }
    }

    /// After a power cut files are of use only when the directory that they lie in is still there.
    @Test func aNewDirectoryIsDurableToo() throws {
        let life = Life(calls: .max)
        try SecurityDirectory([security], operations: life.operations).write(
            try content(), [.seal])
        #expect(life.synchronized.withLock { $0 } == [place.path, security])
    }

    @Test func nobodyElseReadsTheFiles() throws {
        try SecurityDirectory([security]).write(
            try content(), Set(SecurityDirectory.File.allCases))
        var status = stat()
        #expect(stat(security, &status) == 0 && status.st_mode & 0o777 == 0o700)
        for file in SecurityDirectory.File.allCases {
            #expect(stat("\(security)/\(file.rawValue)", &status) == 0)
            #expect(status.st_mode & 0o777 == 0o600, "\(file)")
        }
    }

    @Test(arguments: SecurityDirectory.File.allCases)
    func damageIsNamedAndNothingIsChanged(_ file: SecurityDirectory.File) throws {
        let directory = SecurityDirectory([security])
        try directory.write(try content(), Set(SecurityDirectory.File.allCases))
        let name = "security/\(file.rawValue)"
        let whole = place.read(name)
        for damaged in [[], Bytes(whole.prefix(whole.count / 3))] {
            place.write(name, damaged)
            // The certificate for clients is asked for again.
            if file == .host {
                #expect(try directory.read().content.hostChain.isEmpty)
                continue
            }
            #expect {
                try directory.read()
            } throws: { error in
                let error = error as? DatabaseError
                return error?.fault == .damaged && error!.message.contains("\(security)/")
            }
            #expect(place.read(name) == damaged)
        }
        place.write(name, whole)
        #expect(try directory.read().remarks == [])
    }

    @Test func aLostDiskCostsNoIdentity() throws {
        let disks = [TemporaryDirectory(), TemporaryDirectory()]
        let directory = SecurityDirectory(disks.map { $0.path + "/security" })
        let wanted = try content()
        try directory.write(wanted, Set(SecurityDirectory.File.allCases))
        #expect(try directory.read().remarks == [])
        for lost in disks {
            // A new disk in its place, or damage on the old one.
            for rest in [nil, Bytes("damage".utf8)] {
                for file in SecurityDirectory.File.allCases {
                    unlink("\(lost.path)/security/\(file.rawValue)")
                    if let rest { lost.write("security/\(file.rawValue)", rest) }
                }
                let found = try directory.read()
                #expect(found.content.chain.map(\.der) == wanted.chain.map(\.der))
                #expect(!found.remarks.isEmpty)
                try directory.write(found.content, Set(SecurityDirectory.File.allCases))
                #expect(try directory.read().remarks == [])
            }
        }
    }

    @Test func aFreshDiskDoesNotHideDamage() throws {
        let disks = [TemporaryDirectory(), TemporaryDirectory()]
        try SecurityDirectory([disks[1].path + "/security"]).write(
            try content(), Set(SecurityDirectory.File.allCases))
        disks[1].write("security/key.pem", [])
        #expect(throws: DatabaseError.self) {
            try SecurityDirectory(disks.map { $0.path + "/security" }).read()
        }
    }

    @Test func aLaterVersionIsLeftAlone() throws {
        var bytes = SecurityStateFile.encode(authorities.state())
        bytes[7] = UInt8(ascii: "2")
        let body = Bytes(bytes.dropLast(SHA256.byteCount))
        place.writeNew("security/state", body + SHA256.digest(body))
        #expect {
            try SecurityDirectory([security]).read()
        } throws: { ($0 as? DatabaseError)?.fault == .newer }
    }

    @Test func sealsAreTextThatPeopleHandOn() {
        let text = RootSecretText.encode(rootSecret)
        #expect(RootSecretText.decode(text) == rootSecret)
        #expect(
            RootSecretText.decode(
                Bytes(" \(String(decoding: text, as: UTF8.self).uppercased())\r\n".utf8))
                == rootSecret)
        #expect(
            RootSecretText.decode(RootSecretText.encode(rootSecret + rootSecret)) == rootSecret
                + rootSecret)
        for wrong in [
            "", "01", String(repeating: "0", count: 63), String(repeating: "g", count: 64),
        ] {
            #expect(RootSecretText.decode(Bytes(wrong.utf8)) == nil)
        }
    }
}

extension TemporaryDirectory {
    /// Also where the directory of `name` is not there yet.
    fileprivate func writeNew(_ name: String, _ bytes: Bytes) {
        mkdir(path + "/security", 0o700)
        write(name, bytes)
    }
}
