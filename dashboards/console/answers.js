// The read-only kvctl commands that the console runs for a runbook, and how their results are shown.

import {call} from './api.js';
import {stateBadge} from './components.js';
import {h, name, table} from './dom.js';
import {operationTitle} from './operation.js';
import {bytes, count, duration, moment} from './words.js';

/** Longer lists are truncated, with problems first. */
const ROWS = 30;

function rows(caption, columns, all, isProblem) {
    if (!all.length) return h('p', {}, `No ${caption}.`);
    const shown = (all.length > ROWS && isProblem ? [...all.filter(isProblem), ...all.filter((one) => !isProblem(one))] : all).slice(0, ROWS);
    return [table(columns, shown, {caption}), all.length > ROWS ? h('p', {}, `and ${all.length - ROWS} more`) : []];
}

const state = (word, isHealthy) => h('span', {class: isHealthy ? undefined : 'warn'}, word);
const health = (report) => state(report.health.replace('_', ' '), report.health === 'healthy');
const sum = (some, field) => some.reduce((all, one) => all + one[field], 0);
/** The last report of a silent node says nothing about its disks now. */
const diskState = (node) => ['suspect', 'down'].includes(node.state) ? undefined
    : ['failed', 'full', 'slow'].find((state) => node.disks.some((disk) => disk.state === state));
const isUp = (node) => ['up', 'spare'].includes(node.state) && !diskState(node);
const isActive = (replica) => replica.state === 'active';

const nodes = (answer) => rows('nodes', [
    ['Node', (one) => name(one.name)], ['State', (one) => stateBadge({state: one.state, diskState: diskState(one)})], ['Zone', (one) => name(one.zone || '-')],
    ['Replicas', (one) => one.replicas, true], ['Leaders', (one) => one.leaders, true], ['Heartbeat', (one) => duration(one.heartbeatAgeMillis), true],
    ['Data', (one) => bytes(sum(one.disks, 'dataBytes')), true], ['Free space', (one) => one.disks.map((disk) => bytes(disk.freeBytes)).join(', '), true],
], answer.nodes, (one) => !isUp(one));

const groups = (answer) => rows('groups', [
    ['Group', (one) => one.id], ['Leader', (one) => one.leader ? name(one.leader) : one.leaderless ? '-' : state('none')],
    ['Replicas', (one) => one.replicas.map((replica, place) => [place ? ', ' : '', name(replica.node),
        isActive(replica) ? '' : state(` (${replica.state}${replica.state === 'lagging' ? `, ${replica.lag} behind` : ''})`)])],
], answer.groups, (one) => !one.replicas.every(isActive) || !(one.leader || one.leaderless));

const controllers = (answer) => rows('controllers', [
    ['Controller', (one) => name(one.name)], ['Role', (one) => one.acting ? 'active' : one.role], ['Reachable', (one) => state(one.reachable ? 'yes' : 'no', one.reachable)],
    ['Lag', (one) => one.lag, true], ['State', (one) => one.problem ?? one.state],
], answer.controllers);

const operations = (some) => rows('operations', [
    ['Operation', (one) => one.id], ['Description', operationTitle], ['Step', (one) => `${one.step}${one.paused ? ', paused' : ''}`], ['Progress', (one) => `${one.percent} %`, true],
    ['Started by', (one) => one.origin], ['Started', (one) => moment(one.startedAt)], ['Note', (one) => one.note || one.outcome || one.reason],
], some.toReversed(), (one) => !one.finished);

const decisions = (answer) => !answer.decisions.length ? h('p', {}, 'No decisions.') : h('ul', {class: 'plain'},
    answer.decisions.toReversed().map((one) => h('li', {class: 'event'}, h('time', {}, moment(one.at)), h('span', {}, one.text))));

const findings = (answer) => [h('p', {}, health(answer)), answer.findings.length ? rows('findings', [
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

/** The only commands that a runbook may run: kvctl's arguments (`*` matches any one), then the call, its arguments and its renderer. */
const DIAGNOSTICS = Object.entries({
    'status': () => ['status', {}, (answer) => [h('p', {}, health(answer), answer.findings.length ? `: ${answer.findings.slice(0, 5).join('; ')}` : ''),
        controllers(answer), rows('routers', [['Router', (one) => name(one.name)], ['Address', (one) => name(one.resp)]], answer.routers), nodes(answer), groups(answer)]],
    'doctor': () => ['doctor', {}, findings],
    'node list': () => ['nodes', {}, nodes],
    'group list': () => ['groups', {}, groups],
    'table list': () => ['tables', {}, tables],
    'controller list': () => ['controller.list', {}, controllers],
    'load top --once': () => ['top', {}, load],
    'cluster why': () => why({}),
    'cluster why --limit *': (limit) => why({limit: Number(limit)}),
    'cluster why node *': (node) => why({node}),
    'cluster why group *': (id) => why({group: Number(id)}),
    'cluster why shard *': (id) => why({shard: Number(id)}),
    'cluster why op *': (id) => why({operation: Number(id)}),
    'ops list': () => ['ops.list', {}, (answer) => operations(answer.operations)],
    'ops list --open': () => ['ops.list', {}, (answer) => operations(answer.operations.filter((one) => !one.finished))],
    'ops show *': (id) => ['ops.list', {}, (answer) => operations(answer.operations.filter((one) => one.id === Number(id)))],
    'config get *': (wanted) => ['config.list', {}, (answer) => rows('settings', [['Setting', (one) => one.name], ['Value', (one) => one.value],
        ['Default', (one) => one.default]], answer.settings.filter((one) => one.name === wanted))],
}).map(([pattern, request]) => ({form: pattern.split(' '), request}));

/** How to run a command (`ask`) and render its result (`paint`); undefined if the console does not run it. */
export function diagnosticFor(words = []) {
    const match = DIAGNOSTICS.find(({form}) => form.length === words.length && form.every((word, place) => word === '*' || word === words[place]));
    if (!match) return undefined;
    const [verb, given, paint] = match.request(words.at(-1));
    return {ask: () => call(verb, given), paint};
}
