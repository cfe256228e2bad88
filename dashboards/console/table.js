// The page of one table: its options, shards and operations.

import {UNSELECTED} from './address.js';
import {call} from './api.js';
import {askHealth} from './banner.js';
import {changeButton, splitChange} from './change.js';
import {badge, card, empty, meter, pageHeader, properties, tile, tiles} from './components.js';
import {h, name, table} from './dom.js';
import {findingsCard, isAbout} from './findings.js';
import {groupsById, leaderLink, replicationBadge, requestRate} from './groups.js';
import {operationTable, tablesOf} from './operation.js';
import {pager, pageRequest, sortTabs} from './paging.js';
import {engineName, tableBadge, tableRate, tableSize} from './tables.js';
import {bytes, capitalize, count, several} from './words.js';

const ORDERS = {key: 'Key', bytes: 'Size', requests: 'Requests'};

function ask({address}) {
    const wanted = address.get('table') ?? '';
    return {
        tables: call('tables', {name: wanted}),
        shards: call('shards', {table: wanted, ...pageRequest(address, ORDERS)}),
        groups: call('groups', {table: wanted}),
        doctor: askHealth(wanted),
        operations: call('ops.list'),
    };
}

/**
 * @param {Object} data
 * @param {View} view
 */
function render(data, view) {
    const {address} = view;
    const wanted = address.get('table') ?? '';
    const entry = data.tables?.tables?.[0];
    const groups = groupsById(data.groups);
    const operations = data.operations?.operations?.filter((operation) => tablesOf(operation).includes(wanted)) ?? [];
    const links = [
        h('a', {href: address.story({table: wanted})}, 'Events'),
        h('a', {href: address.to('heat', {...UNSELECTED, table: wanted})}, 'Heat map'),
        h('a', {href: address.to('clients', {...UNSELECTED, table: wanted})}, 'Slow requests'),
    ];
    return [
        pageHeader([name(wanted || 'Table'), ' ', entry ? tableBadge(entry, groups) : []], {parent: ['Tables', address.to('tables')]}),
        findingsCard(data.doctor, isAbout('table', wanted), view),
        view.part(data.tables, () => [
            tiles(
                tile('Size', tableSize(entry, 'bytes', groups), {detail: 'Before replication'}),
                tile('Records', tableSize(entry, 'records', groups)),
                tile('Shards', entry.shards.toLocaleString('en'), {detail: `In ${several(entry.groups.length, 'group')}`}),
                tile('Reads/s', tableRate(entry, 'reads', groups)),
                tile('Writes/s', tableRate(entry, 'writes', groups))),
            card('Details', {key: 'details', actions: links}, options(entry)),
            card('Shards', {key: 'shards', actions: sortTabs(address, ORDERS)}, view.part(data.shards, ({shards, total}) => [
                shards.length ? shardTable(shards, groups, entry, view) : empty('No shards on this page.'), pager(address, total)])),
            operations.length ? card('Recent operations', {key: 'operations'}, operationTable(view, operations.toReversed(), {pageSize: 10})) : [],
        ]),
    ];
}

/** @param {import('./tables.js').Table} entry */
function options(entry) {
    const {quorum} = entry;
    return properties([
        ['Partitioning', entry.virtualRanges ? `Hash, ${several(entry.virtualRanges, 'virtual range')}` : 'Range'],
        ['Engine', engineName(entry)],
        ['Replication', quorum ? 'Quorum' : 'Raft'],
        ['Replication factor', entry.replicas],
        ...quorum ? [
            ['Write quorum', quorum.write], ['Read quorum', `${quorum.read}${quorum.weak ? ' (stale reads possible)' : ''}`],
            ['Conflicts', quorum.conflicts === 'keep' ? 'Keep all versions' : 'Last write wins'], ['Hinted handoff', quorum.sloppy ? 'On' : 'Off'],
        ] : [['Writes acknowledged by', capitalize(entry.acks)]],
    ]);
}

function shardTable(shards, groups, entry, view) {
    const {address} = view;
    const rate = (shard) => requestRate(shard, groups.get(shard.group));
    const busiest = Math.max(1, ...shards.map((shard) => rate(shard) ?? 0));
    const bound = (key, open) => key ? h('code', {class: 'key'}, name(key)) : h('span', {class: 'muted'}, open);
    return table([
        ['Shard', ({id}) => h('a', {href: address.story({shard: id}), title: `Events of shard ${id}`}, id)],
        ['Start key', (shard) => bound(shard.start, '(first)')],
        ['End key', (shard) => bound(shard.end, '(last)')],
        ['Status', (shard) => [replicationBadge([groups.get(shard.group)]), shard.state === 'active' ? [] : [' ', badge(capitalize(shard.state), 'info')]]],
        ['Group', ({group}) => h('a', {href: address.story({group}), title: `Events of group ${group}`}, group)],
        ['Leader', ({group}) => groups.has(group) ? leaderLink(address, groups.get(group)) : '-'],
        ['Requests/s', (shard) => rate(shard) === undefined ? '-' : meter(rate(shard) / busiest, count(rate(shard)), 'info')],
        ['Records', (shard) => count(shard.records), true],
        ['Size', (shard) => bytes(shard.bytes), true],
        // The shards of a quorum table are fixed.
        ...entry.quorum ? [] : [['Actions', (shard) => shardActions(shard, view)]],
    ], shards, {caption: 'Shards', key: ({id}) => `${id}`});
}

const shardActions = (shard, view) => h('span', {class: 'row-actions'},
    changeButton(view, 'Split', splitChange({table: shard.table, shard: shard.id})),
    changeButton(view, 'Move', {verb: 'move', given: {shard: shard.id}, fields: [{name: 'to', label: 'Target group (a number, or "new")', hint: 'Automatic'}]}),
    shard.end === null ? [] : changeButton(view, 'Merge', {verb: 'merge', given: {shard: shard.id}}));

export default {title: 'Table', uses: () => ['table'], chooses: ['sort', 'offset'], isAlwaysNow: true, every: 5_000, ask, view: render};
