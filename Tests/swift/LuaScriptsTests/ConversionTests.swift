import KVBase
import LuaScripts
import RESP
import Testing

@Suite struct ConversionTests {
    let runner = Runner()

    @Test(arguments: [
        ("", "$-1", "_"),
        (
            "return {1, -2.9, true, false, 'a', nil, 3}", "*5 :1 :-2 :1 $-1 $1 a",
            "*5 :1 :-2 :1 _ $1 a"
        ),
        ("redis.setresp(3) return {true, false}", "*2 :1 :0", "*2 #t #f"),
        ("return {double = 1.5}", "$3 1.5", ",1.5"),
        ("return {map = {a = 1}}", "*2 $1 a :1", "%1 $1 a :1"),
        ("return {set = {a = true}}", "*1 $1 a", "~1 $1 a"),
        ("return {big_number = '12'}", "$2 12", "(12"),
        ("return {verbatim_string = {format = 'txt', string = 'a'}}", "$1 a", "=5 txt:a"),
        (#"return {ok = 'a\nb'}"#, "+a b", "+a b"),
        ("return server.error_reply('no')", "-ERR no", "-ERR no"),
    ])
    func valuesBecomeReplies(source: String, two: String, three: String) {
        #expect(runner.reply(source) == two)
        #expect(runner.reply(source, version: .three) == three)
    }

    @Test(arguments: [
        "+OK\r\n", "-NO way\r\n", ":-7\r\n", "$1\r\na\r\n", "_\r\n", "#f\r\n", ",0.5\r\n",
        "(12\r\n",
        "=5\r\ntxt:a\r\n", "%1\r\n:1\r\n*2\r\n:2\r\n:3\r\n", "~1\r\n:1\r\n",
    ])
    func repliesSurviveARoundTrip(response: String) {
        runner.response = response
        let outcome = runner.outcome("redis.setresp(3) return redis.pcall('x')", version: .three)
        #expect(outcome == .reply(Bytes(response.utf8)))
        _ = runner.outcome("redis.pcall('x')")
        #expect(runner.versions == [.three, .two])
    }

    @Test(arguments: ["", "$5\r\na\r\n", "*2\r\n:1\r\n", ":\r\n", "?1\r\n"])
    func aMalformedReplyIsAnError(response: String) {
        runner.response = response
        #expect(runner.reply("return redis.call('x')").hasPrefix("-ERR"))
    }

    @Test func argumentsBecomeACommand() {
        _ = runner.outcome("redis.call(KEYS[1], ARGV[1], 3, 0.1)", keys: ["k"], arguments: [""])
        #expect(
            runner.commands == [
                "*4\r\n$1\r\nk\r\n$0\r\n\r\n$1\r\n3\r\n$3\r\n0.1\r\n"
            ])
    }

    /// The texts are those of Redis 7.2.11.
    @Test(arguments: [
        ("19.99", "19.99"), ("-1.1", "-1.1"), ("0", "0"), ("1/3", "0.3333333333333333"),
        ("0.1 + 0.2", "0.30000000000000004"), ("123456.789", "123456.789"),
        ("4503599627370495.5", "4503599627370495.5"), ("1e15", "1000000000000000"),
        ("1.7e18", "1700000000000000000"), ("-2^62", "-4611686018427387904"),
        ("2^62 + 1024", "4611686018427389000"), ("-2^63", "-9223372036854776000"),
        ("1e19", "1e+19"), ("123456789e15", "1.23456789e+23"), ("1e-6", "0.000001"),
        ("1e-7", "1e-7"), ("1.5e-6", "1.5e-6"), ("1.234e-4", "1.234e-4"),
        ("1.2345678e-3", "0.0012345678"), ("1e-4/3", "3.3333333333333335e-5"),
        ("5e-324", "5e-324"), ("-1.7976931348623157e308", "-1.7976931348623157e+308"),
        ("1/0", "inf"), ("-1/0", "-inf"),
    ])
    func numbersHaveTheTextOfRedis(number: String, text: String) {
        let reply = runner.reply(
            "redis.call(\(number)) return {double = \(number)}", version: .three)
        #expect(reply == ",\(text)")
        #expect(runner.commands == ["*1\r\n$\(text.count)\r\n\(text)\r\n"])
    }

    @Test func zeroHasASignOnlyInAReply() {
        let source = "local z = 0 redis.call(-z) return {{double = -z}, {double = z/z}}"
        #expect(runner.reply(source, version: .three) == "*2 ,-0 ,nan")
        #expect(runner.commands == ["*1\r\n$1\r\n0\r\n"])
    }

    @Test func errorsNameTheScriptAndTheLine() {
        runner.response = "-NO way\r\n"
        let name = String(repeating: "10", count: 20)
        #expect(runner.reply("\nredis.call('x')") == "-NO way script: \(name), on @user_script:2.")
        #expect(runner.reply("return {pcall(redis.call, 'x')}") == "*2 $-1 $6 NO way")
        #expect(runner.reply("error({})").hasPrefix("-ERR"))
        #expect(runner.reply("return (").hasPrefix("-ERR"))
    }

    @Test(arguments: [
        ("return 1", true, false), ("return (", false, false), ("#!lua\nreturn 1", true, false),
        ("#!lua flags=allow-oom,no-writes\n", true, true), ("#!lua flags=x\n", false, false),
        ("#!js\n", false, false), ("#!lua", false, false), ("\u{1b}Lua", false, false),
    ])
    func sourcesAreChecked(source: String, isValid: Bool, declaresNoWrites: Bool) {
        Bytes(source.utf8).withUnsafeBytes { source in
            let outcome = runner.interpreter.compile(source) { _ in runner.limits }
            #expect((outcome == .reply([])) == isValid)
            #expect(LuaInterpreter.declaresNoWrites(source) == declaresNoWrites)
        }
    }

    @Test(arguments: [
        #"cjson.encode({1, {a = cjson.null}}) == '[1,{"a":null}]'"#,
        #"cjson.decode('{"a":[1,2]}').a[2] == 2"#,
        #"cmsgpack.pack({1, -200, 'a'}) == '\147\1\209\255\56\161a'"#,
        "cmsgpack.unpack(cmsgpack.pack({a = {0.1}})).a[1] == 0.1",
        #"struct.pack('>Hs', 258, 'a') == '\1\2a\0'"#,
        #"struct.unpack('Bc0', '\2abc') == 'ab'"#,
        "bit.tohex(255, -2^31) == '000000FF'",
        "('ab'):rep(3) == 'ababab' and (''):rep(2^31 - 1) == ''",
        "tostring({}) == 'table: 0x00000001'",
    ])
    func librariesWork(condition: String) {
        #expect(runner.reply("return \(condition)") == ":1")
    }

    @Test func randomNumbersFollowTheSeed() {
        let replies = [1, 2, 1].map { runner.reply("return math.random(1e9)", seed: $0) }
        #expect(replies[0] == replies[2] && replies[0] != replies[1])
    }
}
