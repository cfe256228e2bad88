import KVBase
import Testing

@testable import ClientModel

/// Each test checks a valid history, and an invalid one that differs in one detail.
struct LinearizabilityTests {
    @Test(arguments: [true, false]) func aReadSeesAcknowledgedWrites(isValid: Bool) {
        let s = Script()
        s.add(0...(isValid ? 3 : 1), Strings.set(s.a, "1"), .ok)
        s.add(2...4, Strings.get(s.a), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func readsDoNotGoBackwards(isValid: Bool) {
        let s = Script()
        s.add(0...9, Strings.set(s.a, "1"), .ok)
        s.add(1...2, Strings.get(s.a), .bulk("1"))
        s.add(3...4, Strings.get(s.a), isValid ? .bulk("1") : .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aPipelineSeesItsOwnWrite(isValid: Bool) {
        let s = Script()
        s.add(0...9, Strings.increment(s.a, by: 1), .integer(1), on: 1)
        s.add(0...9, Strings.get(s.a), .null, on: isValid ? 2 : 1)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func pipelinedWritesKeepTheirOrderUnlessUnknown(isValid: Bool) {
        let s = Script()
        s.add(0...1, Strings.set(s.a, "1"), isValid ? .unknown : .ok, on: 1)
        s.add(0...1, Strings.set(s.a, "2"), .ok, on: 1)
        s.add(2...3, Strings.get(s.a), .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func onlyBarriersOrderDifferentKeys(isValid: Bool) {
        let s = Script()
        s.add(0...9, Strings.set(s.a, "1"), .ok, on: 1)
        s.add(0...9, Strings.set(s.b, "2").with(\.isBarrier, !isValid), .ok, on: 1)
        s.add(1...2, Strings.get(s.b), .bulk("2"))
        s.add(3...4, Strings.get(s.a), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aDefiniteErrorHasNoEffect(isValid: Bool) {
        let s = Script()
        s.add(0...1, Strings.set(s.a, "1"), isValid ? .unknown : .unavailable)
        s.add(2...3, Strings.get(s.a), .null)
        s.add(4...5, Strings.get(s.a), .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aWriteAppliesAtMostOnce(isValid: Bool) {
        let s = Script()
        s.add(0...1, Strings.increment(s.a, by: 5), nil)
        s.add(2...3, Strings.get(s.a), .bulk(isValid ? "5" : "10"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func manyUnknownWritesAreDecided(isValid: Bool) {
        let s = Script()
        for value in 1...40 { s.add(0...1, Strings.set(s.a, "\(value)"), .unknown) }
        s.add(2...3, Strings.get(s.a), .bulk("7"))
        s.add(4...5, Strings.get(s.a), .bulk("3"))
        s.add(6...7, Strings.get(s.a), .bulk(isValid ? "30" : "7"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aTransactionIsAtomic(isValid: Bool) {
        let s = Script()
        s.add(
            0...1, Transaction(client: 0).execute([Strings.set(s.a, "1"), Strings.set(s.b, "2")]),
            .unknown)
        s.add(2...3, Strings.get([s.a, s.b], isAtomic: !isValid), .values("1", nil))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func onlyANonAtomicCommandFailsPartly(isValid: Bool) {
        let s = Script()
        s.add(0...1, Strings.set([(s.a, "1"), (s.b, "2")], isAtomic: !isValid), .unavailable)
        s.add(2...3, Strings.get(s.a), .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func watchDetectsAKeyThatWasCreatedAndDeleted(isValid: Bool) {
        let s = Script()
        let transaction = Transaction(client: 0)
        s.add(0...1, transaction.watch([s.a]), .ok)
        s.add(2...3, Strings.set(s.a, "1"), .ok)
        s.add(4...5, Keys.delete(s.a), .integer(1))
        s.add(6...7, transaction.execute([Strings.set(s.b, "2")]), isValid ? .null : .array([.ok]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func onlyAMissingKeyConflictsSpuriously(isValid: Bool) {
        let s = Script()
        let transaction = Transaction(client: 0)
        s.add(0...1, Strings.set(s.a, "1"), .ok)
        s.add(2...3, transaction.watch([isValid ? s.b : s.a]), .ok)
        s.add(4...5, transaction.execute([Strings.get(s.a)]), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aFailedWatchAborts(isValid: Bool) {
        let s = Script()
        let transaction = Transaction(client: 0)
        s.add(0...1, transaction.watch([s.a]), .unavailable)
        s.add(2...3, transaction.execute([Strings.set(s.a, "1")]), isValid ? .null : .array([.ok]))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aWatchWithoutReplyMayHaveSucceeded(isValid: Bool) {
        let s = Script()
        let transaction = Transaction(client: 0)
        s.add(0...1, transaction.watch([s.a]), isValid ? nil : .unavailable)
        s.add(0...1, transaction.execute([Strings.set(s.a, "1")]), nil)
        s.add(2...3, Strings.get(s.a), .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func sequencersIncrease(isValid: Bool) {
        let s = Script()
        s.add(0...1, Records.put(s.x, "1"), .bulk("s2"))
        s.add(2...3, Records.put(s.x, "2"), .bulk(isValid ? "s3" : "s1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aReadReturnsTheSequencerOfItsWrite(isValid: Bool) {
        let s = Script()
        s.add(0...1, Records.put(s.x, "1"), .bulk("s1"))
        s.add(2...3, Records.get(s.x), .values("1", isValid ? "s1" : "s2"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func onlyAnEqualExpiryTimeKeepsTheSequencer(isValid: Bool) {
        let s = Script()
        s.add(0...1, Records.put(s.x, "1"), .bulk("s1"))
        s.add(2...3, Keys.expire(s.x, after: 1_000), .integer(1))
        s.add(4...5, Records.get(s.x), .values("1", "s2"))
        s.add(6...7, Keys.expire(s.x, after: isValid ? 996 : 2_000), .integer(1))
        s.add(8...9, Records.get(s.x), .values("1", "s2"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func oneCompareAndSetWins(isValid: Bool) {
        let s = Script()
        let version = Family.Version(values: ["1"], token: "s1")
        s.add(0...1, Records.put(s.x, "1"), .bulk("s1"))
        s.add(2...3, Records.conditional(Records.put(s.x, "2"), on: version), .bulk("s2"))
        s.add(
            2...3, Records.conditional(Records.put(s.x, "3"), on: version),
            isValid ? .error(code: "CONDITION") : .bulk("s3"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aKeyDoesNotExpireEarly(isValid: Bool) {
        let s = Script()
        s.add(0...1, Strings.set(s.a, "1", .milliseconds(100)), .ok)
        s.add(80...(isValid ? 100 : 90), Strings.get(s.a), .null)
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func aKeyExpiresWithinTheClockError(isValid: Bool) {
        let s = Script()
        s.clockError = .milliseconds(isValid ? 20 : 2)
        s.add(0...1, Strings.set(s.a, "1", .milliseconds(100)), .ok)
        s.add(120...121, Strings.get(s.a), .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func anExpiredKeyStaysExpiredWithAnyClocks(isValid: Bool) {
        let s = Script()
        s.clockError = nil
        s.add(0...1, Strings.set(s.a, "1", .milliseconds(100)), .ok)
        s.add(2...3, Strings.get(s.a), .null)
        s.add(4...5, Strings.get(s.a), isValid ? .null : .bulk("1"))
        #expect(s.isCorrect == isValid)
    }

    @Test(arguments: [true, false]) func theRemainingLifetimeDecreases(isValid: Bool) {
        let s = Script()
        s.add(0...1, Strings.set(s.a, "1", .milliseconds(2_000)), .ok)
        s.add(900...901, Keys.remainingLifetime(s.a), .integer(isValid ? 1_100 : 2_000))
        #expect(s.isCorrect == isValid)
    }
}
