// Errors that an immediate retry cannot fix, against a mock of an empty etcd.

import KVBase
import MetadataStore
import Synchronization
import TestKit
import Testing

@testable import EtcdMetadata

@Suite struct EtcdRetryTests {
    private static let empty = #"{"header":{"cluster_id":"1","revision":"1"},"succeeded":true}"#

    @Test func anOversizedWatchMessageCausesAReload() throws {
        let isFirstWatch = Atomic(true)
        let server = LoopbackServer { request, responder in
            guard request.line.contains(EtcdPath.watch) else {
                return responder.respond("200 OK", Self.empty)
            }
            if isFirstWatch.exchange(false, ordering: .relaxed) {
                responder.send("HTTP/1.1 200 OK\r\n\r\n{")
                let mebibyte = String(repeating: " ", count: 1 << 20)
                for _ in 0..<64 { responder.send(mebibyte) }
            }
            responder.waitForEnd()
        }
        defer { server.close() }
        let store = try WaitingEtcdStore(EtcdSettings(endpoints: [server.url], prefix: "r/"))
        defer { store.close() }
        #expect(store.wait { store.inner.statistics.images == 2 })
    }

    @Test func aRefusalAfterAnOutageIsRetriedAfterAPause() throws {
        let refusal = Mutex<String?>(nil)
        let server = LoopbackServer { request, responder in
            guard !request.line.contains(EtcdPath.watch) else { return responder.waitForEnd() }
            let body = refusal.withLock { $0 }
            responder.respond(body == nil ? "200 OK" : "400 Bad Request", body ?? Self.empty)
        }
        defer { server.close() }
        var now = Instant.origin
        let store = try WaitingEtcdStore(
            EtcdSettings(endpoints: [server.url], prefix: "r/"), clock: { now })
        defer { store.close() }
        refusal.withLock {
            $0 = #"{"code":8,"message":"etcdserver: mvcc: database space exceeded"}"#
        }
        store.get([1]) { _ in }
        store.flush()
        #expect(store.inner.outage != nil)

        refusal.withLock { $0 = #"{"code":3,"message":"etcdserver: authentication failed"}"# }
        let requests = store.inner.statistics.requests
        now = now + EtcdMetadataStore.retryPause
        store.flush()
        #expect(store.inner.statistics.requests == requests + 1)
        #expect(store.inner.outage?.hasSuffix("authentication failed") == true)

        refusal.withLock { $0 = nil }
        now = now + EtcdMetadataStore.retryPause
        store.flush()
        #expect(store.inner.outage == nil)
    }
}
