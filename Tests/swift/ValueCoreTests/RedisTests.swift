// What Redis 8.8 answered, line by line.

import KVBase
import Testing
import ValueCore

struct Transcript: CustomTestStringConvertible {
    let testDescription: String
    /// A command and its answer in each line, in the words of `Names`. Fields of a hash are sorted. `wait`: so many
    /// milliseconds pass.
    let text: String

    init(_ name: String, _ text: String) {
        testDescription = name
        self.text = text
    }
}

@Suite struct RedisTests {
    @Test(arguments: transcripts)
    func answersAreThoseOfRedis(transcript: Transcript) throws {
        var names = Names()
        for line in transcript.text.split(separator: "\n") {
            if line.hasPrefix("wait ") {
                names.now = names.now + UInt64(line.dropFirst(5))!
                continue
            }
            let parts = line.split(separator: " ->", maxSplits: 1).map(String.init)
            let response = names.call(parts[0])
            #expect(response == parts[1].dropFirst(), "\(parts[0])")
        }
    }

    private static let transcripts = [
        Transcript(
            "set and its conditions",
            """
            SET a 1 -> OK
            GET a -> '1'
            SET a 2 NX -> nil
            SET a 2 XX -> OK
            GET a -> '2'
            SET b 2 XX -> nil
            EXISTS b -> 0
            SETNX a 3 -> 0
            SETNX b 3 -> 1
            SET b 4 NX GET -> '3'
            GET b -> '3'
            SET b 4 GET -> '3'
            SET c 4 XX GET -> nil
            SET c 4 NX GET -> nil
            GET c -> '4'
            DEL c -> 1
            DEL c -> 0
            GETSET c 1 -> nil
            GETSET c '' -> '1'
            GET c -> ''
            """),
        Transcript(
            "set and deadlines",
            """
            SET a 1 EX 100 -> OK
            TTL a -> 100
            SET a 2 KEEPTTL -> OK
            TTL a -> 100
            SET a 3 NX EX 500 -> nil
            TTL a -> 100
            SET a 3 -> OK
            TTL a -> -1
            SET b 1 KEEPTTL -> OK
            TTL b -> -1
            TTL c -> -2
            SET a 1 PXAT 4000000000499 -> OK
            PEXPIRETIME a -> 4000000000499
            EXPIRETIME a -> 4000000000
            SET a 1 PXAT 4000000000500 -> OK
            EXPIRETIME a -> 4000000001
            GETSET a 2 -> '1'
            PEXPIRETIME a -> -1
            SET a 3 EXAT 1 -> OK
            EXISTS a -> 0
            SET a 4 -> OK
            SET a 5 PXAT 5 GET -> '4'
            EXISTS a -> 0
            SET a 6 EXAT 1 NX -> OK
            EXISTS a -> 0
            SET a 1 PX 40 -> OK
            wait 60
            EXISTS a -> 0
            GET a -> nil
            TTL a -> -2
            SET a 2 KEEPTTL -> OK
            TTL a -> -1
            SET a 1 PX 40 -> OK
            wait 60
            SET a 2 XX -> nil
            SET a 2 NX -> OK
            PERSIST a -> 0
            SET a 1 PX 40 -> OK
            wait 60
            DEL a -> 0
            """),
        Transcript(
            "expire and its conditions",
            """
            EXPIRE a 10 -> 0
            SET a 1 -> OK
            EXPIRE a 100 XX -> 0
            EXPIRE a 100 GT -> 0
            EXPIRE a 100 XX LT -> 0
            EXPIRE a 100 LT -> 1
            TTL a -> 100
            EXPIRE a 50 GT -> 0
            EXPIRE a 200 LT -> 0
            EXPIRE a 200 NX -> 0
            TTL a -> 100
            EXPIRE a 200 GT -> 1
            EXPIRE a 300 XX GT -> 1
            EXPIRE a 50 XX LT -> 1
            TTL a -> 50
            PEXPIREAT a 4000000000000 -> 1
            PEXPIREAT a 4000000000000 GT -> 0
            PEXPIREAT a 4000000000000 LT -> 0
            PERSIST a -> 1
            PERSIST a -> 0
            PERSIST b -> 0
            TTL a -> -1
            GET a -> '1'
            """),
        Transcript(
            "expire in the past deletes",
            """
            SET a 1 -> OK
            EXPIRE a 0 GT -> 0
            EXISTS a -> 1
            EXPIRE a 0 XX -> 0
            EXISTS a -> 1
            EXPIRE a -1 NX -> 1
            EXISTS a -> 0
            SET a 1 EX 100 -> OK
            PEXPIREAT a 1 NX -> 0
            PEXPIREAT a 1 GT -> 0
            PEXPIREAT a 1 LT -> 1
            EXISTS a -> 0
            EXPIREAT a 1 -> 0
            HSET h f 1 -> 1
            EXPIRE h 0 -> 1
            EXISTS h -> 0
            """),
        Transcript(
            "getex and getdel",
            """
            GETEX a EX 10 -> nil
            EXISTS a -> 0
            SET a 1 -> OK
            GETEX a EX 100 -> '1'
            TTL a -> 100
            GETEX a -> '1'
            TTL a -> 100
            GETEX a PERSIST -> '1'
            TTL a -> -1
            GETEX a PXAT 4000000000000 -> '1'
            PEXPIRETIME a -> 4000000000000
            GETEX a EXAT 1 -> '1'
            EXISTS a -> 0
            GETDEL a -> nil
            SET a 2 -> OK
            GETDEL a -> '2'
            EXISTS a -> 0
            """),
        Transcript(
            "append and setrange",
            """
            APPEND a '' -> 0
            EXISTS a -> 1
            APPEND a xy -> 2
            APPEND a z -> 3
            GET a -> 'xyz'
            EXPIRE a 100 -> 1
            APPEND a 1 -> 4
            SETRANGE a 0 Y -> 4
            TTL a -> 100
            GET a -> 'Yyz1'
            SETRANGE a 6 66 -> 8
            GET a -> 'Yyz1␀␀66'
            SETRANGE a 1 '' -> 8
            SETRANGE b 5 '' -> 0
            EXISTS b -> 0
            SETRANGE b 2 x -> 3
            GET b -> '␀␀x'
            SETRANGE b 0 abcd -> 4
            SETRANGE b 1 _ -> 4
            GET b -> 'a_cd'
            """),
        Transcript(
            "counters",
            """
            INCRBY a 5 -> 5
            DECRBY a 7 -> -2
            GET a -> '-2'
            EXPIRE a 100 -> 1
            INCRBY a 1 -> -1
            TTL a -> 100
            SET a 9223372036854775807 -> OK
            INCRBY a 1 -> ERR increment or decrement would overflow
            DECRBY a 1 -> 9223372036854775806
            INCRBY a -9223372036854775807 -> -1
            SET a -9223372036854775808 -> OK
            DECRBY a 1 -> ERR increment or decrement would overflow
            INCRBY a 1 -> -9223372036854775807
            SET a ␣1 -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            SET a 01 -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            SET a +1 -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            SET a -0 -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            SET a 1.0 -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            SET a '' -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            SET a 9223372036854775808 -> OK
            INCRBY a 1 -> ERR value is not an integer or out of range
            GET a -> '9223372036854775808'
            SET a 1 PX 40 -> OK
            wait 60
            INCRBY a 1 -> 1
            TTL a -> -1
            """),
        Transcript(
            "counters with a point",
            """
            INCRBYFLOAT a 10.50 -> '10.5'
            INCRBYFLOAT a 0.1 -> '10.6'
            INCRBYFLOAT a -5 -> '5.6'
            EXPIRE a 100 -> 1
            INCRBYFLOAT a 1 -> '6.6'
            TTL a -> 100
            SET a 5.0e3 -> OK
            INCRBYFLOAT a 2.0e2 -> '5200'
            INCRBYFLOAT a x -> ERR value is not a valid float
            INCRBYFLOAT a inf -> ERR increment would produce NaN or Infinity
            INCRBYFLOAT a nan -> ERR value is not a valid float
            SET a inf -> OK
            INCRBYFLOAT a 1 -> ERR increment would produce NaN or Infinity
            SET a abc -> OK
            INCRBYFLOAT a 1 -> ERR value is not a valid float
            SET a ␣1 -> OK
            INCRBYFLOAT a 1 -> ERR value is not a valid float
            GET a -> ' 1'
            """),
        Transcript(
            "other kinds",
            """
            HSET h f 1 -> 1
            TYPE h -> hash
            GET h -> WRONGTYPE Operation against a key holding the wrong kind of value
            GETSET h 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
            SET h 1 GET -> WRONGTYPE Operation against a key holding the wrong kind of value
            SET h 1 NX GET -> WRONGTYPE Operation against a key holding the wrong kind of value
            GETDEL h -> WRONGTYPE Operation against a key holding the wrong kind of value
            GETEX h -> WRONGTYPE Operation against a key holding the wrong kind of value
            APPEND h '' -> WRONGTYPE Operation against a key holding the wrong kind of value
            SETRANGE h 0 '' -> WRONGTYPE Operation against a key holding the wrong kind of value
            INCRBY h 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
            INCRBYFLOAT h 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
            SET h 1 NX -> nil
            SETNX h 1 -> 0
            TYPE h -> hash
            EXPIRE h 100 -> 1
            TTL h -> 100
            PERSIST h -> 1
            EXPIRE h 100 -> 1
            SET h 1 XX KEEPTTL -> OK
            TYPE h -> string
            TTL h -> 100
            HSET h f 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
            HGET h f -> WRONGTYPE Operation against a key holding the wrong kind of value
            HDEL h f -> WRONGTYPE Operation against a key holding the wrong kind of value
            HINCRBY h f 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
            HSETEX h FNX FIELDS 1 f 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
            HSET i f 1 -> 1
            DEL i -> 1
            TYPE i -> none
            HSET i f 1 -> 1
            SET i 1 -> OK
            TYPE i -> string
            """),
        Transcript(
            "rename and copy",
            """
            SET a 1 EX 100 -> OK
            RENAME a b -> OK
            EXISTS a -> 0
            TTL b -> 100
            HSET h f 1 g 2 -> 2
            EXPIRE h 100 -> 1
            HPEXPIREAT h 4000000000000 FIELDS 1 f -> 1
            COPY h b -> 0
            COPY h b REPLACE -> 1
            HGETALL b -> 'f' '1' 'g' '2'
            TTL b -> 100
            HPEXPIRETIME b FIELDS 2 f g -> 4000000000000 -1
            RENAME b h -> OK
            HLEN h -> 2
            COPY h c -> 1
            RENAME x y -> ERR no such key
            """),
        Transcript(
            "fields",
            """
            HSET h a 1 b 2 a 3 -> 2
            HGETALL h -> 'a' '3' 'b' '2'
            HSET h a 4 c 5 -> 1
            HGET h a -> '4'
            HGET h x -> nil
            HSETNX h a 9 -> 0
            HSETNX h d 9 -> 1
            HLEN h -> 4
            HDEL h a a x -> 1
            HDEL h b c -> 2
            HGETALL h -> 'd' '9'
            HDEL h d -> 1
            EXISTS h -> 0
            HDEL h d -> 0
            HGET h d -> nil
            HSET h '' '' -> 1
            HGETALL h -> '' ''
            """),
        Transcript(
            "counters of fields",
            """
            HINCRBY h n 5 -> 5
            HINCRBY h n -7 -> -2
            HSET h t abc e '' m 9223372036854775807 -> 3
            HINCRBY h t 1 -> ERR hash value is not an integer
            HINCRBY h e 1 -> ERR hash value is not an integer
            HINCRBY h m 1 -> ERR increment or decrement would overflow
            HINCRBYFLOAT h n 0.5 -> '-1.5'
            HINCRBY h n 1 -> ERR hash value is not an integer
            HINCRBYFLOAT h t 1 -> ERR hash value is not a float
            HINCRBYFLOAT h n x -> ERR value is not a valid float
            HINCRBYFLOAT h n inf -> ERR value is NaN or Infinity
            HINCRBYFLOAT h new 1.23 -> '1.23'
            HINCRBYFLOAT h new 1.23 -> '2.46'
            HSET h t -inf -> 0
            HINCRBYFLOAT h t 1 -> ERR increment would produce NaN or Infinity
            HLEN h -> 5
            """),
        Transcript(
            "deadlines of fields",
            """
            HEXPIRE h 100 FIELDS 1 a -> -2
            HTTL h FIELDS 1 a -> -2
            HPERSIST h FIELDS 1 a -> -2
            HSET h a 1 b 2 c 3 -> 3
            HEXPIRE h 100 GT FIELDS 2 a x -> 0 -2
            HEXPIRE h 100 XX FIELDS 1 a -> 0
            HEXPIRE h 100 LT FIELDS 1 a -> 1
            HEXPIRE h 200 NX FIELDS 2 a b -> 0 1
            HTTL h FIELDS 4 a b c x -> 100 200 -1 -2
            HEXPIRE h 50 GT FIELDS 1 a -> 0
            HEXPIRE h 300 GT FIELDS 1 a -> 1
            HEXPIRE h 400 LT FIELDS 1 a -> 0
            HPERSIST h FIELDS 4 a b c x -> 1 1 -1 -2
            HEXPIRE h 100 FIELDS 1 a -> 1
            HINCRBY h a 1 -> 2
            HINCRBYFLOAT h a 1 -> '3'
            HSETNX h a 1 -> 0
            HTTL h FIELDS 1 a -> 100
            HSET h a 1 -> 0
            HTTL h FIELDS 1 a -> -1
            HPEXPIREAT h 4000000000001 FIELDS 2 a a -> 1 1
            HPEXPIRETIME h FIELDS 1 a -> 4000000000001
            HEXPIRETIME h FIELDS 1 a -> 4000000001
            HEXPIRE h 0 XX FIELDS 1 b -> 0
            HEXPIRE h 0 GT FIELDS 1 b -> 0
            HEXPIRE h 0 FIELDS 2 b b -> 2 -2
            HEXPIREAT h 1 NX FIELDS 2 a c -> 0 2
            HGETALL h -> 'a' '1'
            HPEXPIREAT h 1 FIELDS 1 a -> 2
            EXISTS h -> 0
            HSET h a 1 b 2 -> 2
            HPEXPIRE h 40 FIELDS 1 a -> 1
            wait 60
            HGET h a -> nil
            HTTL h FIELDS 1 a -> -2
            HPERSIST h FIELDS 1 a -> -2
            HEXPIRE h 100 FIELDS 1 a -> -2
            HINCRBY h a 5 -> 5
            HTTL h FIELDS 1 a -> -1
            """),
        Transcript(
            "fields with deadlines at once",
            """
            HSETEX h FXX FIELDS 1 a 1 -> 0
            EXISTS h -> 0
            HSETEX h FNX EX 100 FIELDS 2 a 1 b 2 -> 1
            HTTL h FIELDS 2 a b -> 100 100
            HSETEX h FNX FIELDS 2 b 3 c 3 -> 0
            HSETEX h FXX FIELDS 2 b 3 c 3 -> 0
            HGETALL h -> 'a' '1' 'b' '2'
            HSETEX h KEEPTTL FIELDS 2 a 5 c 6 -> 1
            HTTL h FIELDS 3 a b c -> 100 100 -1
            HSETEX h FXX FIELDS 1 a 6 -> 1
            HTTL h FIELDS 1 a -> -1
            HSETEX h FNX FIELDS 2 d 1 d 2 -> 1
            HGET h d -> '2'
            HSETEX h EXAT 1 FIELDS 2 d 1 e 2 -> 1
            HGETALL h -> 'a' '6' 'b' '2' 'c' '6'
            HGETEX h PERSIST FIELDS 2 b x -> '2' nil
            HGETEX h EX 100 FIELDS 2 b b -> '2' '2'
            HTTL h FIELDS 1 b -> 100
            HGETEX h FIELDS 1 b -> '2'
            HTTL h FIELDS 1 b -> 100
            HGETEX h EXAT 1 FIELDS 1 b -> '2'
            HGETDEL h FIELDS 3 a a x -> '6' nil nil
            HGETDEL h FIELDS 1 c -> '6'
            EXISTS h -> 0
            """),
        Transcript(
            "deadlines of hashes",
            """
            HSET h a 1 b 2 -> 2
            EXPIRE h 100 -> 1
            HSET h a 2 c 3 -> 1
            TTL h -> 100
            HEXPIRE h 10 FIELDS 3 a b c -> 1 1 1
            TTL h -> 100
            PERSIST h -> 1
            TTL h -> -1
            PERSIST h -> 0
            EXPIRE h 200 GT -> 0
            EXPIRE h 200 -> 1
            TTL h -> 200
            HPERSIST h FIELDS 3 a b c -> 1 1 1
            TTL h -> 200
            """),
    ]
}
