import Glibc
import HTTPClient
import KVBase
import Synchronization
import TestKit
import Testing

@testable import ObjectStore

@Suite struct S3CredentialsTests {
    private let directory = TemporaryDirectory()

    private func access(sections: [String], profile: String?) -> String? {
        let lines = sections.enumerated().map {
            "\($1)\r\naws_access_key_id = \($0)\r\naws_secret_access_key = s\r\n"
        }
        directory.write("keys", Bytes(("\u{FEFF}" + lines.joined()).utf8))
        guard
            case .keys(let keys)? = try? CredentialSource.read(
                "\(directory.path)/keys", profile: profile)
        else { return nil }
        return keys.access
    }

    @Test func anotherProfileIsNeverASubstitute() {
        #expect(access(sections: ["[a]", "[b]"], profile: nil) == nil)
        #expect(access(sections: ["[default]"], profile: "a") == nil)
        #expect(access(sections: ["[default]", "[b]"], profile: nil) == "0")
        #expect(access(sections: ["[profile a] # note", "[b]"], profile: "a") == "0")
        #expect(access(sections: ["[a]"], profile: nil) == "0")
        #expect(access(sections: [""], profile: "a") == "0")
    }

    @Test func commandsAreSplitWithoutExpansion() {
        let words = CredentialProcess(#""/a b/c"  '' d\ e $HOME; "f\"\g" 'h\'"#)?.words
        #expect(words == ["/a b/c", "", "d e", "$HOME;", #"f"\g"#, #"h\"#])
        #expect(CredentialProcess("a 'b") == nil)
    }

    @Test(arguments: [
        "false hidden", "/no/such/program hidden", "yes hidden", "echo hidden", "echo []",
        #"echo '{"Version":2,"AccessKeyId":"a","SecretAccessKey":"hidden"}'"#,
        #"echo '{"Version":1,"AccessKeyId":"a\nb","SecretAccessKey":"hidden"}'"#,
        #"echo '{"Version":1,"AccessKeyId":"a","SecretAccessKey":"hidden","Expiration":5}'"#,
    ])
    func failuresRevealNoSecrets(command: String) throws {
        let process = try #require(CredentialProcess(command))
        let error = #expect(throws: DatabaseError.self) { try process.run(abort: HTTPAbort()) }
        #expect(error?.message.contains("hidden") == false)
        #expect((error?.code == .refused) == command.hasPrefix("/no/"))
    }

    @Test func aProcessThatHangsIsEnded() throws {
        let process = try #require(CredentialProcess("sleep infinity"))
        let abort = HTTPAbort()
        #expect(throws: DatabaseError.self) {
            try process.run(abort: abort, timeout: .milliseconds(10))
        }
        abort.abort()
        #expect(throws: DatabaseError.self) {
            try process.run(abort: abort, timeout: .seconds(86_400))
        }
    }

    @Test func keysAreRenewedBeforeTheyExpire() throws {
        let process = try #require(CredentialProcess("cat \(directory.path)/issued"))
        let now = Mutex(0)
        let credentials = try S3Credentials(
            clock: { now.withLock { $0 } }, find: { .process(process) })
        func issue(_ access: String, until time: String) {
            let json =
                #"{"Version":1,"AccessKeyId":"\#(access)","SecretAccessKey":"s","Expiration":"1970-01-01T\#(time)"}"#
            directory.write("issued", Bytes(json.utf8))
        }
        func keys(at time: Int) -> S3Keys? {
            now.withLock { $0 = time }
            return try? credentials.current(abort: HTTPAbort())
        }
        issue("a", until: "01:00:00Z")
        #expect(keys(at: 0)?.access == "a")
        issue("b", until: "04:00:00.123+02:00")
        #expect(keys(at: 3_299)?.access == "a")
        #expect(keys(at: 3_300)?.access == "b")
        unlink("\(directory.path)/issued")
        #expect(keys(at: 7_199)?.access == "b", "valid keys outlast a failed renewal")
        #expect(keys(at: 7_200) == nil)
        issue("c", until: "01:00:00Z")
        #expect(keys(at: 7_210) == nil, "already expired")
        issue("d", until: "09:00:00Z")
        #expect(keys(at: 7_220)?.access == "d")
        issue("e", until: "09:00:00Z")
        #expect(try credentials.replacing(keys(at: 7_221), abort: HTTPAbort()).access == "d")
        #expect(try credentials.replacing(keys(at: 7_225), abort: HTTPAbort()).access == "e")
    }
}
