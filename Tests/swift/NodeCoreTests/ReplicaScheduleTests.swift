import KVBase
import NodeCore
import Testing

struct ReplicaScheduleTests {
    private let one = GroupID(1)
    private let two = GroupID(2)
    private let time = Instant(nanoseconds: 1_000)

    @Test func aSleepingReplicaIsLeftAloneUntilItsTick() {
        var schedule = ReplicaSchedule()
        for group in [two, one] { schedule.add(group) }
        #expect(schedule.due(at: .origin) == [one, two])
        schedule.setTickDue(time + .seconds(2), for: one)
        schedule.setAsleepSince(time, for: one)
        #expect(schedule.due(at: time) == [two])
        #expect(schedule.awake(since: time) == [one, two])
        #expect(schedule.awake(since: time + .seconds(1)) == [two])
        schedule.remove(two)
        schedule.setTickDue(.origin, for: two)
        schedule.hurryTick(to: time + .seconds(3), for: one)
        #expect(schedule.nextTick == time + .seconds(2))
        schedule.hurryTick(to: time, for: one)
        #expect(schedule.nextTick == time)
    }
}
