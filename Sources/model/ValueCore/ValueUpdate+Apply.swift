import KVBase

extension ValueUpdate {
    /// Returns the effect and response of applying the update to `present`, which is nil if there is no value. The
    /// result is identical on every replica. A thrown error changes nothing, and is the response to the client.
    /// `isField` selects the error messages for hash fields.
    public func apply(
        to present: StoredValue?, at time: Timestamp, isField: Bool
    ) throws(DatabaseError) -> ValueOutcome {
        let present = present.flatMap { $0.isExpired(at: time) ? nil : $0 }
        var outcome = ValueOutcome(ValueResponse(existed: present != nil))
        if options.contains(.returnsValue) {
            outcome.response.value = present.map { Bytes($0.content) }
        }
        let old = present?.deadline ?? .never
        let deadline = lifetime.deadline(after: old, at: time)
        guard options.allow(valueThere: present != nil), options.allow(deadline, after: old) else {
            outcome.response.isMet = false
            return outcome
        }

        let content: Bytes
        switch change {
        case .keep:
            guard let present, deadline != old || lifetime.isOver(at: time) else { return outcome }
            content = Bytes(present.content)
        case .set(let bytes): content = Bytes(bytes)
        case .remove:
            outcome.effect = .removed
            return outcome
        case .add(let increment):
            content = try sum(present, increment, isField: isField)
            outcome.response.value = content
        case .addDecimal(let increment):
            content = try sum(present, increment, isField: isField)
            outcome.response.value = content
        case .append(let bytes):
            content = try spliced(present, bytes, at: present?.content.count ?? 0)
            outcome.response.value = Bytes("\(content.count)".utf8)
        case .overwrite(let offset, let bytes):
            guard !bytes.isEmpty else {
                outcome.response.value = Bytes("\(present?.content.count ?? 0)".utf8)
                return outcome
            }
            content = try spliced(present, bytes, at: Int(offset))
            outcome.response.value = Bytes("\(content.count)".utf8)
        }

        if lifetime.isOver(at: time) {
            outcome.response.isExpired = true
            outcome.effect = .removed
        } else {
            outcome.effect = .put(NewValue(deadline: deadline, content: content))
        }
        return outcome
    }

    private func sum(
        _ present: StoredValue?, _ increment: Int64, isField: Bool
    ) throws(DatabaseError) -> Bytes {
        var number: Int64 = 0
        if let present {
            guard let found = Int64(canonical: present.content) else {
                throw .notAnInteger(isField: isField)
            }
            number = found
        }
        let (sum, overflow) = number.addingReportingOverflow(increment)
        guard !overflow else { throw .integerOverflow }
        return Bytes("\(sum)".utf8)
    }

    private func sum(
        _ present: StoredValue?, _ increment: DecimalNumber, isField: Bool
    ) throws(DatabaseError) -> Bytes {
        var sum = increment
        if let present {
            guard let number = DecimalNumber(present.content) else {
                throw .notANumber(isField: isField)
            }
            sum = number.isInfinite ? number : number + increment
        }
        guard !sum.isInfinite else { throw .infiniteSum }
        return sum.text
    }

    /// Returns the current content, with `bytes` written at `offset` and any gap filled with zeros.
    private func spliced(
        _ present: StoredValue?, _ bytes: UnsafeRawBufferPointer, at offset: Int
    ) throws(DatabaseError) -> Bytes {
        let end = offset + bytes.count
        let count = max(present?.content.count ?? 0, end)
        guard count <= Limits.valueBytesMax else { throw .tooLong(count) }
        var content = Bytes()
        content.reserveCapacity(count)
        if let present { content += present.content }
        if content.count < end {
            content += repeatElement(0, count: end - content.count)
        }
        content.replaceSubrange(offset..<end, with: bytes)
        return content
    }
}
