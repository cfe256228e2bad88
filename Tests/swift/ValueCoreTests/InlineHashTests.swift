import KVBase
import Testing
import ValueCore

@Suite struct InlineHashTests {
    private func content(after commands: String...) -> NewValue? {
        var names = Names()
        for command in commands { _ = names.call(command) }
        return names.records["h"]
    }

    private func hash(_ value: NewValue) throws -> InlineHash {
        try InlineHash(
            StoredValue(kind: .hash, deadline: value.deadline, content: raw(value.content)))
    }

    /// As it is on disks.
    @Test func theLayoutStays() throws {
        let plain = try #require(content(after: "HSET h b 22 a 1"))
        #expect(plain.deadline == .never)
        #expect(plain.content == [1, 2, 0x61, 0x31, 1, 4, 0x62, 0x32, 0x32])

        let later = try #require(
            content(after: "HSET h b 22 a 1", "HPEXPIREAT h 4000000000000 FIELDS 1 a"))
        let deadline: Bytes = [0, 0x40, 0x94, 0x52, 0xA3, 3, 0, 0]
        #expect(later.deadline == .never, "b has none")
        #expect(later.content == [1, 19, 0x61] + deadline + [0x31, 1, 4, 0x62, 0x32, 0x32])

        let own = try #require(content(after: "HSET h a 1", "PEXPIREAT h 4000000000000"))
        #expect(own.deadline == Timestamp(milliseconds: 4_000_000_000_000))
        #expect(own.content == [1, 2, 0x61, 0x31] + deadline)

        let long = String(repeating: "x", count: 200)
        let counts = try #require(content(after: "HSET h \(long) \(long)"))
        #expect(counts.content.prefix(4) == [0xC8, 1, 0x90, 3])
    }

    @Test func theRecordEndsWithTheHashOrItsLastField() {
        let fields = "HPEXPIREAT h 4000000000000 FIELDS 2 a b"
        let later = "HPEXPIREAT h 4000000000007 FIELDS 1 a"
        func end(_ commands: String...) -> UInt64? {
            var names = Names()
            for command in ["HSET h a 1 b 2"] + commands { _ = names.call(command) }
            return names.records["h"]?.deadline.milliseconds
        }
        #expect(end(fields, later) == 4_000_000_000_007)
        #expect(end(fields, later, "PEXPIREAT h 4000000000003") == 4_000_000_000_003)
        #expect(end(fields, "PEXPIREAT h 4000000000003") == 4_000_000_000_000)
        #expect(end(fields, "PEXPIREAT h 4000000000003", "HSET h c 1") == 4_000_000_000_003)
        #expect(end(fields, "PEXPIREAT h 4000000000003", "PERSIST h") == 4_000_000_000_000)
        #expect(end(fields, "HSET h c 1") == Timestamp.never.milliseconds)
    }

    // MARK: Against a model

    private struct Model {
        var fields: [String: NewValue] = [:]
        var deadline = Timestamp.never

        /// Forgets what is over.
        mutating func pass(to time: Timestamp) {
            if time > deadline { fields = [:] }
            fields = fields.filter { $0.value.deadline >= time }
            if fields.isEmpty { deadline = .never }
        }

        var end: Timestamp { min(deadline, fields.values.map(\.deadline).max() ?? .never) }
    }

    private func change(_ random: inout SeededRandom) -> ValueUpdate {
        let lifetimes: [Lifetime?] = [
            nil, .kept, .dropped, .lasting(random.below(20)),
            .until(Timestamp(milliseconds: 1_800_000_000_000 + random.below(300))),
        ]
        let changes: [ValueUpdate.Change] = [
            .set(raw(Bytes(repeating: 0x61, count: Int(random.below(200))))), .set(raw("5")),
            .keep, .keep, .remove, .append(raw("1")), .overwrite(offset: 3, raw("7")),
        ]
        var options: UpdateOptions = []
        if random.chance(1, in: 4) {
            options.insert(random.chance(1, in: 2) ? .ifAbsent : .ifPresent)
        }
        if random.chance(1, in: 4) {
            options.insert(random.chance(1, in: 2) ? .ifLater : .ifEarlier)
        }
        if random.chance(1, in: 4) { options.insert(.returnsValue) }
        return ValueUpdate(
            changes[Int(random.below(7))], lifetimes[Int(random.below(5))], options)
    }

    @Test(arguments: 1...10)
    func aHashIsItsFieldsOneByOne(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var names = Names()
        var model = Model()
        for _ in 0..<200 {
            names.now = names.now + random.below(3)
            model.pass(to: names.now)
            if random.chance(1, in: 10), !model.fields.isEmpty {
                let length = 1 + random.below(40)
                try names.apply(.value(ValueUpdate(.keep, .lasting(length))), to: "h")
                model.deadline = names.now + length
            }
            let updates = (0..<random.below(5)).map { _ in
                (String(repeating: "f", count: Int(random.below(6))), change(&random))
            }
            let outcome = try names.apply(
                .fields(updates.map { FieldUpdate(raw($0.0), $0.1) }), to: "h")
            for (index, (name, update)) in updates.enumerated() {
                let present = model.fields[name].map {
                    StoredValue(deadline: $0.deadline, content: raw($0.content))
                }
                let expected = try update.apply(to: present, at: names.now, isField: true)
                #expect(outcome.fields[index] == expected.response)
                switch expected.effect {
                case .unchanged: break
                case .removed: model.fields[name] = nil
                case .put(let value): model.fields[name] = value
                }
            }
            model.pass(to: names.now)
            if random.chance(1, in: 5) {
                try names.apply(.expire, to: "h")
                if let left = try names.stored("h") {
                    #expect(try left.firstDeadline() >= names.now)
                }
            }

            let record = try names.stored("h")?.found(at: names.now)
            #expect((record == nil) == model.fields.isEmpty)
            guard let record else { continue }
            #expect(record.deadline == model.end)
            let hash = try InlineHash(record)
            var fields = hash.fields(at: names.now)
            var found: [String: NewValue] = [:]
            while let field = try fields.next() {
                found[String(decoding: field.name, as: UTF8.self)] = NewValue(field.value)
                #expect(
                    try hash.value(of: field.name, at: names.now).map { NewValue($0) }
                        == NewValue(field.value))
            }
            #expect(found == model.fields)
            let size = try hash.size(at: names.now)
            #expect(size.fields == found.count)
            #expect(
                size.bytes == found.reduce(0) { $0 + $1.key.utf8.count + $1.value.content.count })
        }
    }

    // MARK: Damage and bounds

    /// Does with damaged bytes all that is done with a hash. Any error is right, and so is any answer.
    private func use(_ content: Bytes, deadline: Timestamp) -> DatabaseError? {
        do throws(DatabaseError) {
            let value = StoredValue(kind: .hash, deadline: deadline, content: raw(content))
            let hash = try InlineHash(value)
            let time = Timestamp(milliseconds: 1_000)
            _ = try hash.value(of: raw("b"), at: time)
            _ = try RecordUpdate(.fields([FieldUpdate(raw("b"), ValueUpdate(.remove))]))
                .apply(to: value, at: time)
            _ = try RecordUpdate(.value(ValueUpdate(.keep, .lasting(5)))).apply(to: value, at: time)
            _ = try hash.size(at: time)
            _ = try RecordUpdate(.expire).apply(to: value, at: time)
            return nil
        } catch {
            return error
        }
    }

    @Test func damagedBytesAreAnErrorOrAnotherHash() throws {
        let value = try #require(
            content(
                after: "HSET h a 1 b 22 c \(String(repeating: "x", count: 130))",
                "HPEXPIREAT h 4000000000000 FIELDS 1 b", "EXPIRE h 100"))
        #expect(use(value.content, deadline: value.deadline) == nil)
        // Behind its first fields it is another hash: what follows them is taken for its deadline.
        let ends = [0, 4, 17].map { $0 + 8 }
        for count in 0..<value.content.count where !ends.contains(count) {
            let cut = Bytes(value.content.prefix(count))
            #expect(use(cut, deadline: value.deadline)?.code == .malformed, "\(count)")
        }
        var random = SeededRandom(seed: 1)
        for _ in 0..<2_000 {
            var damaged = value.content
            for _ in 0...random.below(3) {
                damaged[Int(random.below(UInt64(damaged.count)))] = UInt8(random.below(256))
            }
            let error = use(damaged, deadline: value.deadline)
            #expect(error == nil || [.malformed, .tooLarge].contains(error?.code))
        }
        let outOfOrder: Bytes = [1, 2, 0x62, 0x31, 1, 2, 0x61, 0x31]
        #expect(use(outOfOrder, deadline: .never)?.code == .malformed)
    }

    @Test func aHashHasAsManyBytesAsAValue() throws {
        var names = Names()
        let half = Bytes(repeating: 0x61, count: Limits.valueBytesMax / 2)
        let set = ValueUpdate(.set(raw(half)))
        try names.apply(.fields([FieldUpdate(raw("a"), set)]), to: "h")
        let before = names.records
        #expect { try names.apply(.fields([FieldUpdate(raw("b"), set)]), to: "h") } throws: {
            ($0 as? DatabaseError)?.code == .tooLarge
        }
        #expect(names.records == before)
    }

    @Test func aHashSaysWhenItHasOutgrownItsRecord() throws {
        var names = Names()
        func isLarge(_ name: String, _ change: ValueUpdate.Change) throws -> Bool {
            try names.apply(.fields([FieldUpdate(raw(name), ValueUpdate(change))]), to: "h")
                .response.isLarge
        }
        // With the name and the counts of a field.
        let most = raw(Bytes(repeating: 0x61, count: Limits.smallHashBytes - 5))
        #expect(try !isLarge("a", .set(most)))
        #expect(try isLarge("b", .set(raw(""))))
        #expect(try isLarge("x", .remove), "nothing changes")
        _ = names.call("EXPIRE h 100")
        #expect(try !isLarge("c", .set(raw(""))), "no table expires as a whole")
        _ = names.call("PERSIST h")
        #expect(try isLarge("c", .remove))
        #expect(try !isLarge("a", .remove) && !isLarge("b", .remove))
        #expect(names.records.isEmpty)
    }

    /// What is made and answered is bounded, however short the command.
    @Test func aLargeFieldIsNotNamedAgainAndAgain() throws {
        var names = Names()
        let many = 65_536
        for (bytes, isRefused) in [(10, false), (10_000, true)] {
            let set = ValueUpdate(.set(raw(Bytes(repeating: 0x61, count: bytes))))
            try names.apply(.fields([FieldUpdate(raw("a"), set)]), to: "h")
            let read = FieldUpdate(raw("a"), ValueUpdate(.keep, .lasting(9), .returnsValue))
            let reads = RecordUpdate.Action.fields(Array(repeating: read, count: many))
            if isRefused {
                #expect { try names.apply(reads, to: "h") } throws: {
                    ($0 as? DatabaseError)?.code == .tooLarge
                }
            } else {
                #expect(try names.apply(reads, to: "h").fields.count == many)
            }
        }
    }
}
