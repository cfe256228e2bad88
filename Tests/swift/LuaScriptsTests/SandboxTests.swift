import KVBase
import LuaScripts
import Testing

@Suite struct SandboxTests {
    let runner = Runner()

    @Test(arguments: [
        "load", "loadstring", "loadfile", "dofile", "require", "os", "io", "debug", "newproxy",
        "setfenv", "getfenv", "coroutine", "print", "string.dump", "('').dump", "cjson.new",
        "cjson.encode_max_depth",
    ])
    func isAbsent(name: String) {
        #expect(runner.reply("assert(\(name))").hasPrefix("-ERR"))
    }

    @Test(arguments: [
        "x = 1", "redis = 1", "_G.x = 1", "rawset(_G, 'x', 1)", "string.x = 1",
        "rawset(string, 'x', 1)", "table.insert(string, 1)", "setmetatable(_G, nil)",
        "getmetatable('').__index = {}", "getmetatable('').__index.x = 1",
        "getmetatable(_G).__index.x = 1", "select(2, pairs(string)).x = 1",
        "rawget(_G, 'string').x = 1",
    ])
    func sharedTablesAreReadOnly(source: String) {
        #expect(runner.reply(source).hasPrefix("-ERR"))
        #expect(runner.reply("return rawget(_G, 'x') or ('').x or string[1]") == "$-1")
    }

    @Test(arguments: [
        "redis.pcall('a')", "pcall(pcall, redis.call, 'a')",
        "xpcall(function() redis.call('a') end, function() redis.call('b') end)",
    ])
    func anAbortCannotBeCaught(source: String) {
        runner.response = nil
        #expect(runner.outcome("\(source) redis.call('c')") == .aborted)
        #expect(runner.commands.count == 1)
        #expect(runner.reply("return 1") == ":1")
    }

    @Test(arguments: [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "xpcall(function() while true do end end, function() while true do end end)",
        "while true do redis.call('a') end",
        "pcall(string.rep, 'a', 2^30)",
        "local s = 'a' while true do s = s .. s end",
        "table.insert({}, -2^31, 1)",
        "('a'):rep(99):find(('a*'):rep(30) .. 'b')",
        "('a'):rep(2e6):find(('a'):rep(1e6) .. 'b', 1, true)",
        #"local a = ('\0'):rep(4e6) local b = a .. 'b' while a < b do end"#,
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
        "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
        "cjson.decode('[' .. ('{},'):rep(2e6) .. '1]')",
        "local s = ('a'):rep(1e6) return {s, s, s, s, s, s, s, s, s}",
    ])
    func aLimitEndsTheScript(source: String) {
        runner.limits.cpuTime = .milliseconds(90)
        // The second run shows that the timer still works after a jump out of its handler.
        for _ in 0..<2 {
            switch runner.outcome("do end \(source)") {
            case .reply, .invalid: Issue.record("the script has ended by itself")
            case .exceeded, .outOfTime, .outOfMemory, .aborted: break
            }
        }
        #expect(runner.reply("return 1") == ":1")
    }

    @Test func anInterruptEndsWorkThatReachesNoHook() {
        runner.limits.cpuTime = .seconds(3_600)
        runner.interpreter.interrupt()
        #expect(runner.outcome("('a'):rep(99):find(('a*'):rep(30) .. 'b')") == .outOfTime)
    }

    @Test func memoryFollowsTheAllowance() {
        let source = "return #('a'):rep(4e7)"
        #expect(runner.outcome(source) == .outOfMemory)
        runner.limits.memoryBytes = 128 << 20
        #expect(runner.reply(source) == ":40000000")
    }

    @Test(arguments: [
        "unpack({}, -2^31, 2^31 - 1)",
        "local function f() f() end f()",
        "local function f() ('a'):gsub('a', f) end f()",
        "('a'):rep(1e5):find(('a?'):rep(1e5))",
        "local t = {} t[1] = t cjson.encode(t)",
        "cjson.decode(('['):rep(1e5))",
        #"cmsgpack.unpack(('\145'):rep(1e5))"#,
    ])
    func deepRecursionIsAnError(source: String) {
        #expect(runner.reply(source).hasPrefix("-ERR user_script:1:"))
    }

    @Test func aLongSourceIsRefused() {
        let source = String(repeating: " ", count: Limits.valueBytesMax + 1)
        #expect(runner.reply(source).hasPrefix("exceeded"))
    }

    @Test func moreScriptsThanTheCacheHoldsStillRun() {
        #expect((0..<2100).allSatisfy { runner.reply("return \($0 % 1500)") == ":\($0 % 1500)" })
    }
}
