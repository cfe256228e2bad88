// API tokens and idempotency keys in the metadata.

import KVBase
import SecurityCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

private func token(_ name: String, hash: Bytes = [1], expiresAt: UInt64? = nil) -> APIToken {
    APIToken(name: name, role: .operator, secretHash: hash, createdAt: 5, expiresAt: expiresAt)
}

@Suite struct APIStateTests {
    private func refusal(_ change: APIChange, _ bench: ControllerBench) -> ErrorCode? {
        let effects = bench.step(.operationRequest(RequestID(1), .api(change)))
        for case .operationResponse(_, .failure(let error)) in effects { return error.code }
        return nil
    }

    @Test func aTokenIsValidFromItsCommitUntilItsExpiry() throws {
        let (bench, created) = (try ControllerBench(), token("ci", expiresAt: 100))
        bench.holdsStores = true
        #expect(refusal(.createToken(created), bench) == nil)
        #expect(bench.controller.api.tokens.token(withHash: [1], at: 99) == nil)
        bench.release()
        let tokens = try ControllerBench(store: bench.store).controller.api.tokens
        #expect(tokens.token(withHash: [1], at: 99) == created)
        #expect(tokens.token(withHash: [1], at: 100) == nil)
        #expect(tokens.token(withHash: [2], at: 99) == nil)
    }

    @Test func aTokenIsUnknownOnlyOnceItsRevocationIsDurable() throws {
        let bench = try ControllerBench()
        #expect(refusal(.createToken(token("ci")), bench) == nil)
        bench.holdsStores = true
        #expect(refusal(.revokeToken("ci"), bench) == nil)
        #expect(refusal(.revokeToken("ci"), bench) == nil)
        bench.release()
        #expect(refusal(.revokeToken("ci"), bench) == .refused)
        #expect(bench.store.durable.apiTokens.isEmpty)
    }

    @Test func tokensAreUniqueAndBounded() throws {
        let bench = try ControllerBench()
        #expect(refusal(.createToken(token("ci")), bench) == nil)
        #expect(refusal(.createToken(token("ci", hash: [2])), bench) == .refused)
        #expect(refusal(.createToken(token("other")), bench) == .refused)
        #expect(refusal(.createToken(token("a b", hash: [2])), bench) == .invalidRequest)
        var tokens = APITokens((1..<APITokens.countMax).map { token("t\($0)") })
        try tokens.create(token("last", hash: [2]))
        #expect(throws: DatabaseError.self) { try tokens.create(token("more", hash: [3])) }
    }

    @Test func aReservationIsNotConfirmedBeforeItIsDurable() throws {
        func answers(_ effects: [ControllerEffect]) -> [Bool] {
            effects.compactMap {
                guard case .operationResponse(_, let result) = $0 else { return nil }
                return (try? result.get()) != nil
            }
        }
        let bench = try ControllerBench()
        bench.holdsStores = true
        let change = APIChange.reserveKey("k", fingerprint: [1])
        #expect(answers(bench.step(.operationRequest(RequestID(1), .api(change)))).isEmpty)
        #expect(answers(bench.step(.leaseLost)) == [false])
    }

    @Test func theNextControllerKnowsEveryKey() throws {
        let bench = try ControllerBench()
        for key in ["open", "done", "released"] {
            #expect(refusal(.reserveKey(key, fingerprint: [1]), bench) == nil)
        }
        let large = Bytes(repeating: 0, count: IdempotencyKeys.responseBytesMax + 1)
        #expect(refusal(.completeKey("open", response: large), bench) == .tooLarge)
        #expect(refusal(.reserveKey("open", fingerprint: [1]), bench) == .refused)
        #expect(refusal(.completeKey("done", response: [7]), bench) == nil)
        #expect(refusal(.releaseKey("released"), bench) == nil)
        let keys = try ControllerBench(store: bench.store).controller.api.idempotencyKeys
        #expect(keys["open"]?.response == [])
        #expect(keys["done"]?.response == [7])
        #expect(keys["released"] == nil)
    }

    @Test func onlyExpiredKeysMakeRoom() throws {
        var keys = IdempotencyKeys(
            (0..<IdempotencyKeys.countMax).map {
                IdempotencyRecord(key: "k\($0)", fingerprint: [], createdAt: UInt64($0))
            })
        var transaction = MetadataTransaction()
        let day = IdempotencyKeys.retentionMilliseconds
        #expect(throws: DatabaseError.self) {
            try keys.reserve("new", fingerprint: [], at: day - 1, in: &transaction)
        }
        try keys.reserve("new", fingerprint: [], at: day, in: &transaction)
        #expect(keys["k0"] == nil && keys["k1"] != nil && keys["new"] != nil)
        #expect(transaction.changes.count == 2)
    }
}
