import KVBase
import Testing
import ValueCore

@Suite struct ValueUpdateTests {
    private let time = Timestamp(milliseconds: 1_000)

    private func value(until deadline: UInt64, _ content: String = "1") -> StoredValue {
        StoredValue(deadline: Timestamp(milliseconds: deadline), content: raw(content))
    }

    /// A lifetime is never cut short.
    @Test func aValueIsThereInTheMillisecondOfItsDeadline() throws {
        let increment = ValueUpdate(.add(1))
        let there = try increment.apply(to: value(until: 1_000), at: time, isField: false)
        #expect(there.effect == .put(NewValue(deadline: time, content: Bytes("2".utf8))))
        let gone = try increment.apply(to: value(until: 999), at: time, isField: false)
        #expect(gone.effect == .put(NewValue(content: Bytes("1".utf8))))
        #expect(there.response.existed && !gone.response.existed)
    }

    @Test(arguments: [Lifetime.lasting(0), .until(Timestamp(milliseconds: 1_000))])
    func aDeadlineThatIsNotToComeRemoves(lifetime: Lifetime) throws {
        for update in [ValueUpdate(.keep, lifetime), ValueUpdate(.set(raw("2")), lifetime)] {
            let outcome = try update.apply(to: value(until: 5_000), at: time, isField: false)
            #expect(outcome.effect == .removed)
            #expect(outcome.response.isExpired && outcome.response.expireReply == 2)
        }
    }

    @Test func lifetimesCountFromTheTimeOfTheUpdate() throws {
        let update = ValueUpdate(.set(raw("2")), .lasting(10))
        let outcome = try update.apply(to: nil, at: time, isField: false)
        #expect(
            outcome.effect
                == .put(
                    NewValue(deadline: Timestamp(milliseconds: 1_010), content: Bytes("2".utf8))))
    }

    @Test func whatChangesNothingSaysSo() throws {
        let updates = [
            ValueUpdate(.keep), ValueUpdate(.keep, .until(Timestamp(milliseconds: 5_000))),
            ValueUpdate(.overwrite(offset: 9, raw(""))),
            ValueUpdate(.set(raw("2")), nil, .ifAbsent),
        ]
        for update in updates {
            let outcome = try update.apply(to: value(until: 5_000), at: time, isField: false)
            #expect(outcome.effect == .unchanged)
        }
    }

    @Test func onlySomeUpdatesNeedThePresentValue() {
        let set = ValueUpdate.Change.set(raw("1"))
        for update in [
            ValueUpdate(set), ValueUpdate(set, .lasting(1)), ValueUpdate(.remove),
        ] { #expect(!update.needsPresent) }
        for update in [
            ValueUpdate(set, .kept), ValueUpdate(set, nil, .ifAbsent),
            ValueUpdate(set, nil, .returnsValue), ValueUpdate(.remove, nil, .returnsValue),
            ValueUpdate(.keep, .dropped), ValueUpdate(.add(1)), ValueUpdate(.append(raw("1"))),
            ValueUpdate(.overwrite(offset: 0, raw("1"))),
        ] { #expect(update.needsPresent) }
    }

    @Test func noValueGrowsBeyondTheLimit() throws {
        let most = StoredValue(content: raw(Bytes(repeating: 0, count: Limits.valueBytesMax)))
        for change in [
            ValueUpdate.Change.append(raw("1")),
            .overwrite(offset: UInt32(Limits.valueBytesMax), raw("1")),
            .overwrite(offset: .max, raw("1")),
        ] {
            #expect { try ValueUpdate(change).apply(to: most, at: time, isField: false) } throws: {
                ($0 as? DatabaseError)?.code == .tooLarge
            }
        }
        let last = ValueUpdate(.overwrite(offset: UInt32(Limits.valueBytesMax - 1), raw("1")))
        #expect(
            try last.apply(to: most, at: time, isField: false).response.value
                == Bytes("\(Limits.valueBytesMax)".utf8))
    }
}
