// Commands of kvctl that only look, and their answers as the console shows them.

import {call} from './api.js';
import {h, name, table} from './dom.js';
import {ofOperation} from './work.js';
import {bytes, count, duration, moment} from './words.js';

/// Of more rows those are shown that want an eye.
const ROWS = 30;

function rows(caption, columns, all, isOdd = () => false) {
    if (!all.length) return h('p', {}, `no ${caption}`);
    const shown = all.length > ROWS ? [...all.filter(isOdd), ...all.filter((one) => !isOdd(one))].slice(0, ROWS) : all;
    return [table(columns, shown, {caption}), all.length > ROWS ? h('p', {}, `and ${all.length - ROWS} more`) : []];
}

const state = (word, isWell) => h('span', {class: isWell ? undefined : 'warn'}, word);
const sum = (some, field) => some.reduce((all, one) => all + one[field], 0);
const isUp = (node) => ['up', 'spare'].includes(node.state);
const isActive = (replica) => replica.state === 'active';

const nodes = (answer) => rows('nodes', [
    ['Node', (one) => name(one.name)], ['State', (one) => state(one.state, isUp(one))], ['Zone', (one) => name(one.zone || '-')],
    ['Replicas', (one) => one.replicas, true], ['Leaders', (one) => one.leaders, true], ['Heartbeat', (one) => duration(one.heartbeatAgeMillis), true],
    ['Data', (one) => bytes(sum(one.disks, 'dataBytes')), true], ['Free on its disks', (one) => one.disks.map((disk) => bytes(disk.freeBytes)).join(', '), true],
], answer.nodes, (one) => !isUp(one));

const groups = (answer) => rows('groups', [
    ['Group', (one) => one.id], ['Leader', (one) => one.leader ? name(one.leader) : one.leaderless ? '-' : state('none')],
    ['Replicas', (one) => one.replicas.map((replica, place) => [place ? ', ' : '', name(replica.node),
        isActive(replica) ? '' : state(` (${replica.state}${replica.state === 'lagging' ? `, ${replica.lag} behind` : ''})`)])],
], answer.groups, (one) => !one.replicas.every(isActive) || !(one.leader || one.leaderless));

const controllers = (answer) => rows('controllers', [
    ['Controller', (one) => name(one.name)], ['Role', (one) => one.acting ? 'active' : one.role], ['Answers', (one) => state(one.reachable ? 'yes' : 'no', one.reachable)],
    ['Behind', (one) => one.lag, true], ['State', (one) => one.problem ?? one.state],
], answer.controllers);

const operations = (some) => rows('operations', [
    ['Operation', (one) => one.id], ['What', ofOperation], ['Step', (one) => `${one.step}${one.paused ? ', paused' : ''}`], ['Done', (one) => `${one.percent} %`, true],
    ['By', (one) => one.origin], ['Started', (one) => moment(one.startedAt)], ['Note', (one) => one.note || one.outcome || one.reason],
], some.toReversed(), (one) => !one.finished);

const decisions = (answer) => !answer.decisions.length ? h('p', {}, 'no decisions') : h('ul', {class: 'plain'},
    answer.decisions.toReversed().map((one) => h('li', {class: 'event'}, h('time', {}, moment(one.at)), h('span', {}, one.text))));

const findings = (answer) => [h('p', {}, state(answer.verdict, answer.verdict === 'healthy')), answer.findings.length ? rows('findings', [
    ['Code', (one) => one.code], ['Severity', (one) => one.severity], ['Finding', (one) => one.text], ['Advice', (one) => one.advice],
], answer.findings) : []];

const rates = [['Reads/s', (one) => count(one.reads), true], ['Writes/s', (one) => count(one.writes), true]];
const size = ['Size', (one) => bytes(one.bytes), true];

const load = (answer) => [
    rows('busy groups', [['Group', (one) => one.id], ['Leader', (one) => name(one.leader ?? '-')], ...rates, size], answer.groups),
    rows('busy shards', [['Shard', (one) => one.id], ['Table', (one) => name(one.table)], ['Group', (one) => one.group],
        ['Hottest key', (one) => one.hottest ? [name(one.hottest), ` ${one.hottestPercent} %`] : '-'], ...rates, size], answer.shards),
];

const tables = (answer) => rows('tables', [['Table', (one) => name(one.name)], ['State', (one) => one.state], ['Shards', (one) => one.shards, true],
    ['Records', (one) => count(one.records), true], size, ...rates], answer.tables.toSorted((one, other) => other.bytes - one.bytes));

const why = (given) => ['why', {limit: 10, ...given}, decisions];

/// All that is ever asked for a runbook: the words behind `kvctl`, with `*` for any one; then verb, arguments and what shows the answer.
const LOOKS = Object.entries({
    'status': () => ['status', {}, (answer) => [h('p', {}, state(answer.verdict, answer.verdict === 'healthy'), answer.findings.length ? `: ${answer.findings.slice(0, 5).join('; ')}` : ''),
        controllers(answer), rows('routers', [['Router', (one) => name(one.name)], ['Address', (one) => name(one.resp)]], answer.routers), nodes(answer), groups(answer)]],
    'doctor': () => ['doctor', {}, findings],
    'nodes': () => ['nodes', {}, nodes],
    'groups': () => ['groups', {}, groups],
    'table list': () => ['tables', {}, tables],
    'controller list': () => ['controller.list', {}, controllers],
    'top --once': () => ['top', {}, load],
    'why': () => why({}),
    'why --limit *': (limit) => why({limit: Number(limit)}),
    'why node *': (node) => why({node}),
    'why group *': (id) => why({group: Number(id)}),
    'why shard *': (id) => why({shard: Number(id)}),
    'why op *': (id) => why({operation: Number(id)}),
    'ops list': () => ['ops.list', {}, (answer) => operations(answer.operations)],
    'ops list --open': () => ['ops.list', {}, (answer) => operations(answer.operations.filter((one) => !one.finished))],
    'ops show *': (id) => ['ops.list', {}, (answer) => operations(answer.operations.filter((one) => one.id === Number(id)))],
    'config get *': (wanted) => ['config.list', {}, (answer) => rows('settings', [['Setting', (one) => one.name], ['Value', (one) => one.value],
        ['Default', (one) => one.default]], answer.settings.filter((one) => one.name === wanted))],
}).map(([form, look]) => [form.split(' '), look]);

/// How to `ask` for a command and to `paint` its answer; undefined for one that the console does not run.
export function lookOf(words = []) {
    const [, look] = LOOKS.find(([form]) => form.length === words.length && form.every((word, place) => word === '*' || word === words[place])) ?? [];
    if (!look) return undefined;
    const [verb, given, paint] = look(words.at(-1));
    return {ask: () => call(verb, given), paint};
}
