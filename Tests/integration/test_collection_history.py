"""The checks that the chaos and upgrade tests apply to collections reject states that never existed."""

import random

import pytest
from collection_history import SKEW, History, KeyGroup, RecoveryPoint, Version
from collection_model import Editor, contents_from


def group_of(prefix, offset):
    """Version N, from 1 to 30, is written from second N + offset to half a second later."""
    group, editor = KeyGroup(prefix), Editor(prefix, random.Random(1))
    edit = editor.fill()
    for second in range(1, 31):
        group.versions.append(Version(edit.after, second + offset, second + offset + 0.5))
        edit = editor.transaction(edit.after)
    return group


def accepted(check, group):
    """The numbers of the versions that pass the check."""
    def passes(contents):
        try:
            check(contents)
        except AssertionError:
            return False
        return True
    return [number for number, version in enumerate(group.versions) if passes(version.contents)]


def test_only_a_write_with_an_unknown_outcome_may_be_missing():
    group = group_of("a", 0)
    assert accepted(group.check, group) == [30]
    group.versions[30] = Version(group.versions[30].contents, 30)
    assert accepted(group.check, group) == [29, 30]


@pytest.mark.parametrize("is_sharded", [False, True])
def test_a_recovery_point_has_its_transaction_and_may_have_concurrent_ones(is_sharded):
    history = History(1, is_sharded)
    history.groups = own, other = group_of("own", 0), group_of("other", 0.25)
    point = RecoveryPoint(history, "", own, own.versions[15])
    right = {group.prefix: group.versions[15].contents for group in history.groups}
    margin = SKEW if is_sharded else 0
    assert accepted(lambda found: history.check((right | {"own": found}).get, point), own) == [15]
    assert accepted(lambda found: history.check((right | {"other": found}).get, point), other) == [
        *range(14 - margin, 16 + margin)]


def test_half_a_transaction_is_rejected():
    group = group_of("a", 0)
    before, after = group.versions[29].contents, group.versions[30].contents
    with pytest.raises(AssertionError, match="must be one of the versions 0..30"):
        group.check(before._replace(receipt=after.receipt), 0)


@pytest.mark.parametrize("index, damage", [
    (0, RuntimeError("corrupt collection")), (7, 2), (6, [b"0", [b"a", b"1"]]), (2, [b"b", b"2", b"a", b"1"])])
def test_a_damaged_collection_is_rejected(index, damage):
    scores = [b"a", b"1", b"b", b"2"]
    replies = [[b"x"], [], scores, [], [], None, [b"0", scores], 1, 0, 2, 0, 0]
    assert contents_from(replies).zset == {b"a": 1, b"b": 2}
    replies[index] = damage
    with pytest.raises(AssertionError):
        contents_from(replies)
