import KVBase
import Testing
import ValueCore

@Suite struct UpdateCodingTests {
    private static func bytes(_ action: RecordUpdate.Action, gone: TableID = .none) -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(action, gone: gone).encode(into: &writer)
        return writer.take()
    }

    private static func decimal(_ text: String) throws -> ValueUpdate.Change {
        .addDecimal(try DecimalNumber(increment: raw(text), isField: false))
    }

    /// Each form with its bytes, as they stand in logs.
    private static func forms() throws -> [(RecordUpdate.Action, Bytes)] {
        let a = UInt8(ascii: "a")
        return [
            (.value(ValueUpdate(.keep, .dropped, .ifWithDeadline)), [0, 0, 16]),
            (.value(ValueUpdate(.set(raw("a")))), [0, 1, 0, 1, 0, 0, 0, a]),
            (
                .value(ValueUpdate(.set(raw("")), .lasting(258), [.ifAbsent, .returnsValue])),
                [0, 0x21, 5, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]
            ),
            (.value(ValueUpdate(.remove)), [0, 0x12, 0]),
            (
                .value(ValueUpdate(.add(-2))),
                [0, 0x13, 0, 254, 255, 255, 255, 255, 255, 255, 255]
            ),
            (
                .value(ValueUpdate(try decimal("-1.50"))),
                [0, 0x14, 0, 4, 0, 0, 0] + Bytes("-1.5".utf8)
            ),
            (.value(ValueUpdate(.append(raw("a")))), [0, 0x15, 0, 1, 0, 0, 0, a]),
            (
                .value(ValueUpdate(.overwrite(offset: 3, raw("a")))),
                [0, 0x16, 0, 3, 0, 0, 0, 1, 0, 0, 0, a]
            ),
            (
                .value(ValueUpdate(.keep, .until(Timestamp(milliseconds: 1)), .ifLater)),
                [0, 0x30, 32, 1, 0, 0, 0, 0, 0, 0, 0]
            ),
            (
                .fields([FieldUpdate(raw("a"), ValueUpdate(.remove))], .ifPresent),
                [1, 2, 1, 0, 0, 0, 1, 0, 0, 0, a, 0x12, 0]
            ),
            (.claim(TableID(7), into: ShardID(9)), [2, 7, 0, 0, 0, 9, 0, 0, 0]),
            (.release(TableID(7)), [3, 7, 0, 0, 0]),
            (
                .replace(
                    StoredValue(deadline: Timestamp(milliseconds: 1), content: raw("a")), .ifAbsent),
                [4, 1, 2, 1, 0, 0, 0, 0, 0, 0, 0, a]
            ),
            (.replace(StoredValue(kind: .hash, content: raw([1, 0, a]))), [4, 0, 4, 1, 0, a]),
            (.expire, [5]),
        ]
    }

    @Test func theFormsStay() throws {
        for (action, bytes) in try Self.forms() {
            #expect(Self.bytes(action) == bytes)
            let again = try RecordUpdate(raw(bytes))
            #expect(again.droppedTable == .none && Self.bytes(again.action) == bytes)
            let gone = Self.bytes(action, gone: TableID(9))
            #expect(gone == [bytes[0] | 128, 9, 0, 0, 0] + bytes.dropFirst())
            #expect(try RecordUpdate(raw(gone)).droppedTable == TableID(9))
        }
    }

    private func code(_ bytes: Bytes) -> ErrorCode? {
        do throws(DatabaseError) {
            _ = try RecordUpdate(raw(bytes))
            return nil
        } catch {
            return error.code
        }
    }

    @Test func cutOrLongerBytesAreRefused() throws {
        for (action, bytes) in try Self.forms() {
            // A string that is put runs to the end.
            if case .replace = action { continue }
            for count in 0..<bytes.count {
                #expect(code(Bytes(bytes.prefix(count))) == .malformed, "\(bytes), \(count)")
            }
            #expect(code(bytes + [0]) == .malformed)
        }
    }

    @Test(
        arguments: [
            [6], [0, 7, 0], [0, 0x42, 0], [0, 0x12, 128], [1, 4, 0, 0, 0, 0], [4, 8, 0],
            [4, 0, 64],
            [4, 0, 36], [2, 0, 0, 0, 0], [0x85, 0, 0, 0, 0], [0, 0x14, 0, 1, 0, 0, 0, 0x78],
            [0, 0x14, 0, 3, 0, 0, 0, 0x69, 0x6E, 0x66], [1, 0, 255, 255, 255, 255],
        ] as [Bytes])
    func unknownCodesAreRefused(bytes: Bytes) {
        #expect(code(bytes) == .malformed)
    }

    @Test func hostileBytesAreAnErrorOrAnUpdate() throws {
        var random = SeededRandom(seed: 1)
        let forms = try Self.forms()
        var names = Names()
        for _ in 0..<10_000 {
            var bytes = forms[Int(random.below(UInt64(forms.count)))].1
            for _ in 0...random.below(3) {
                bytes[Int(random.below(UInt64(bytes.count)))] = UInt8(random.below(256))
            }
            guard let update = try? RecordUpdate(raw(bytes)) else { continue }
            _ = try? names.apply(update.action, to: "a", gone: update.droppedTable)
        }
    }

    @Test func lengthsAreWithinLimits() {
        let long = raw(Bytes(repeating: 0, count: Limits.valueBytesMax + 1))
        #expect(code(Self.bytes(.value(ValueUpdate(.set(long))))) == .tooLarge)
        #expect(code(Self.bytes(.value(ValueUpdate(.append(long))))) == .tooLarge)
        let field = FieldUpdate(long, ValueUpdate(.remove))
        #expect(code(Self.bytes(.fields([field]))) == .tooLarge)
        let many = Array(
            repeating: FieldUpdate(raw(""), ValueUpdate(.remove)),
            count: Limits.commandFieldsMax + 1)
        #expect(code(Self.bytes(.fields(many))) == .tooLarge)
    }

    @Test func answersComeAsTheyWere() throws {
        var responses: [ValueResponse] = []
        for flags in 0..<16 {
            for value in [nil, [], [1, 2]] as [Bytes?] {
                var response = ValueResponse(existed: flags & 1 != 0)
                response.isMet = flags & 2 != 0
                response.isExpired = flags & 4 != 0
                response.isLarge = flags & 8 != 0
                response.value = value
                responses.append(response)
            }
        }
        for response in responses {
            var writer = ByteWriter()
            response.encode(into: &writer)
            let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try ValueResponse(from: &reader)
            }
            #expect(read == response)
        }
        #expect(throws: DatabaseError.self) {
            try ByteReader.decode([16, 0]) { (reader) throws(DatabaseError) in
                try ValueResponse(from: &reader)
            }
        }
    }
}
