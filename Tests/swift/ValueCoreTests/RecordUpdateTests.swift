import KVBase
import Testing
import ValueCore

@Suite struct RecordUpdateTests {
    private let users = TableID(7)

    /// The error that an update of the name `t` ends with.
    private func error(
        _ action: RecordUpdate.Action, _ names: inout Names, gone: TableID = .none
    ) -> DatabaseError? {
        do throws(DatabaseError) {
            try names.apply(action, to: "t", gone: gone)
            return nil
        } catch {
            return error
        }
    }

    @Test func aTableTakesAFreeNameOnly() throws {
        var names = Names()
        for (command, code) in [("SET t 1", .wrongKind), ("HSET t f 1", .tableExists)]
            as [(String, ErrorCode)]
        {
            names.records = [:]
            _ = names.call(command)
            #expect(error(.claim(users), &names)?.code == code)
        }
        _ = names.call("EXPIRE t 1")
        names.now = names.now + 2_000
        #expect(error(.claim(users), &names) == nil)
        #expect(names.records["t"]?.content == [7, 0, 0, 0])
        #expect(error(.claim(users), &names) == nil, "once more")
        #expect(error(.claim(TableID(6)), &names)?.table == users)
        #expect(error(.release(TableID(8)), &names) == nil)
        #expect(names.records["t"] != nil, "it is another one's")
        #expect(error(.claim(TableID(9)), &names) == nil, "the next one of that name")
        #expect(error(.release(users), &names) == nil)
        #expect(names.records["t"]?.content == [9, 0, 0, 0])
        #expect(error(.release(TableID(9)), &names) == nil)
        #expect(names.records["t"] == nil)
        #expect(error(.release(users), &names) == nil)
    }

    @Test func commandsLeaveTablesAlone() throws {
        var names = Names()
        try names.apply(.claim(users), to: "t")
        let updates: [RecordUpdate.Action] = [
            .value(ValueUpdate(.set(raw("1")))), .value(ValueUpdate(.remove)),
            .value(ValueUpdate(.keep, .lasting(0))), .value(ValueUpdate(.add(1))),
            .fields([FieldUpdate(raw("f"), ValueUpdate(.set(raw("1"))))]),
            .replace(StoredValue(content: raw("1"))),
        ]
        for update in updates {
            let error = error(update, &names)
            #expect(error?.code == .isTable && error?.table == users)
        }
        _ = names.call("SET s 1")
        #expect(names.call("RENAME s t").hasPrefix("ERR"))
        #expect(names.records["t"]?.kind == .table && names.records["s"] != nil)
    }

    @Test func theNameOfATableThatIsGoneIsFree() throws {
        var names = Names()
        try names.apply(.claim(users), to: "t")
        let set = RecordUpdate.Action.value(ValueUpdate(.set(raw("1")), nil, .ifAbsent))
        #expect(error(set, &names, gone: TableID(6))?.table == users)
        #expect(error(set, &names, gone: users) == nil)
        #expect(names.call("GET t") == "'1'")
    }

    @Test func onlyWhatIsOverExpires() throws {
        var names = Names()
        _ = names.call("SET a 1 PX 10")
        _ = names.call("SET b 1")
        try names.apply(.claim(users), to: "t")
        for (passed, left) in [(0, 3), (10, 3), (1, 2)] as [(UInt64, Int)] {
            names.now = names.now + passed
            for name in ["a", "b", "t", "none"] { try names.apply(.expire, to: name) }
            #expect(names.records.count == left)
        }
    }

    @Test func fieldsThatAreOverGoWithoutTheOthers() throws {
        var names = Names()
        _ = names.call("HSET h a 1 b 2")
        _ = names.call("HPEXPIRE h 10 FIELDS 1 a")
        names.now = names.now + 10
        #expect(try names.apply(.expire, to: "h").effect == .unchanged)
        names.now = names.now + 1
        #expect(try names.apply(.expire, to: "h").response.existed)
        #expect(names.records["h"] == NewValue(kind: .hash, content: [1, 2, 0x62, 0x32]))
        #expect(try names.apply(.expire, to: "h").effect == .unchanged)
    }

    @Test func whatIsPutElsewhereIsCheckedFirst() throws {
        func code(_ value: StoredValue) -> ErrorCode? {
            var names = Names()
            return error(.replace(value), &names)?.code
        }
        let field: Bytes = [1, 2, 0x61, 0x31]
        let late = Timestamp(milliseconds: 4_000_000_000_000)
        let never = Bytes(repeating: 0xFF, count: 8)
        #expect(code(StoredValue(kind: .hash, content: raw(field))) == nil)
        #expect(code(StoredValue(kind: .hash, content: raw(field.dropLast()))) == .malformed)
        #expect(code(StoredValue(kind: .hash, content: raw(""))) == .malformed)
        // A deadline that neither the hash nor its fields have.
        #expect(
            code(StoredValue(kind: .hash, deadline: late, content: raw(field + never)))
                == .malformed)
        #expect(code(StoredValue(kind: .table, content: raw([7, 0, 0, 0]))) == .malformed)
    }
}
