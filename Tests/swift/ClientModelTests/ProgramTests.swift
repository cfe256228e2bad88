// Collections and scripts.

import Testing

@testable import ClientModel

@Suite struct ProgramTests {
    @Test(arguments: [("e2", true), ("e1", false)])
    func anElementIsPoppedOnce(second: String, isCorrect: Bool) {
        let script = Script()
        script.add(0...1, Lists.push(script.a, .right, ["e1", "e2"]), .integer(2))
        script.add(2...5, Lists.pop(script.a, .left), Elements.reply("e1"))
        script.add(2...5, Lists.pop(script.a, .left), Elements.reply(second))
        #expect(script.isCorrect == isCorrect)
    }

    @Test(arguments: [true, false])
    func aPopThatTimesOutTakesNothing(remains: Bool) {
        let script = Script()
        script.add(0...20, Lists.pop([script.a], .left, waiting: 20), .null)
        script.add(18...19, Lists.push(script.a, .right, ["e1"]), .integer(1))
        script.add(30...31, Lists.getAll(script.a), Elements.reply(all: remains ? ["e1"] : []))
        #expect(script.isCorrect == remains)
    }

    @Test(arguments: [true, false])
    func aMoveOfUnknownOutcomeIsAtomic(arrives: Bool) {
        let script = Script()
        script.add(0...1, Lists.push(script.a, .right, ["e1"]), .integer(1))
        script.add(2...3, Lists.move(script.a, .left, to: script.b, .left), .unknown)
        script.add(4...5, Lists.getAll(script.a), .array([]))
        script.add(6...7, Lists.getAll(script.b), Elements.reply(all: arrives ? ["e1"] : []))
        #expect(script.isCorrect == arrives)
    }

    @Test(arguments: [true, false])
    func aDeletedSetLeavesNoMembers(isClean: Bool) {
        let script = Script()
        script.add(0...1, Sets.add(script.a, ["m10"]), .integer(1))
        script.add(2...3, Keys.delete(script.a), .integer(1))
        script.add(4...5, Sets.add(script.a, ["m11"]), .integer(1))
        let members = isClean ? ["m11"] : ["m10", "m11"]
        script.add(6...7, Sets.getAll(script.a), Elements.reply(all: members))
        #expect(script.isCorrect == isClean)
    }

    @Test(arguments: [1, 2], [true, false])
    func onlyANewScoreAbortsATransaction(score: Int, aborts: Bool) {
        let (script, transaction) = (Script(), Transaction(client: 0))
        script.add(0...1, SortedSets.add(script.a, [(1, "m10")]), .integer(1))
        script.add(2...3, transaction.watch([script.a]), .ok)
        script.add(4...5, SortedSets.add(script.a, [(score, "m10")]), .integer(0))
        let execute = transaction.execute([Strings.set(script.b, "1")])
        script.add(6...7, execute, aborts ? .null : .array([.ok]))
        #expect(script.isCorrect == (aborts == (score == 2)))
    }

    @Test(arguments: [true, false])
    func aScriptDoesNotDeleteAnotherValue(survives: Bool) {
        let script = Script()
        script.add(0...1, Strings.set(script.a, "1"), .ok)
        script.add(2...5, Scripts.delete(script.a, ifEqualTo: "1"), .integer(1))
        script.add(3...4, Strings.set(script.a, "2"), .ok)
        script.add(6...7, Strings.get(script.a), .value(survives ? "2" : nil))
        #expect(script.isCorrect == survives)
    }
}
