// The panels of the Overview page: load, slow requests, operations, changes and failure tolerance.

import {UNSELECTED} from './address.js';
import {askOnce, cachedCall, call, Failure} from './api.js';
import {clientOf, DROPPED, heldBy, without} from './clients.js';
import {badge, card, empty, meter, nodeLink} from './components.js';
import {h, name} from './dom.js';
import {command, setBack} from './events.js';
import {operationTitle} from './operation.js';
import {runbook} from './runbook.js';
import {brief, duration, list, moment, percent, present, several} from './words.js';

/** Times in this file are in milliseconds. */
const REFRESH = 5_000;
const RECENT = 900_000;
const DAY = 86_400_000;
const ROWS = 4;
const [MAX_EVENTS, MAX_CHANGES, MAX_SLOW_REQUESTS] = [200, 50, 300];
/** Findings about load that no split relieves. */
const LOAD_FINDINGS = ['RK050', 'RK051', 'RK052', 'RK057'];

const VISIT_KEY = 'rangekeeper-looked';
const lastVisit = Number(localStorage.getItem(VISIT_KEY)) || undefined;
addEventListener('pagehide', () => localStorage.setItem(VISIT_KEY, String(present())));

const forecastOnce = askOnce();
/** @type {Promise<any> | undefined} */
let pendingForecast;

/** A forecast takes seconds of CPU. It is repeated when nodes or their replicas change, or after ten minutes, and never piles up. */
async function askTolerance(overview) {
    const {members, shards} = await overview;
    if (shards.unavailable) return {};
    const nodes = members.filter((member) => member.kind === 'node');
    const key = JSON.stringify([Math.floor(performance.now() / 600_000), nodes.map((node) => [node.name, node.state, node.replicas])]);
    const question = {nodes: [], controllers: [], full: [], added: 0, load: [], data: [], settings: [], seconds: 1};
    return pendingForecast ??= forecastOnce(key, () => call('forecast', {question, lose: [], fill: []})).finally(() => { pendingForecast = undefined; });
}

/**
 * @param {Address} address
 * @param {Promise<any>} overview
 */
export function askActivity(address, overview) {
    const {since, until, end, isFixed} = address.time;
    const table = address.get('table');
    return {
        who: cachedCall(REFRESH, 'who', {limit: ROWS}),
        slow: cachedCall(REFRESH, 'slow', {since, until, table, limit: MAX_SLOW_REQUESTS}),
        events: cachedCall(REFRESH, 'story', {since, until, table, limit: MAX_EVENTS}),
        // Yesterday's change may explain today's incident, however many events followed it.
        changes: cachedCall(REFRESH, 'story', {since: isFixed ? since : Math.min(since, end - DAY), until, table, kind: 'change', limit: MAX_CHANGES}, 'changes'),
        ...lastVisit ? {unseen: cachedCall(REFRESH, 'story', {since: lastVisit, limit: MAX_EVENTS}, 'unseen')} : {},
        tolerance: askTolerance(overview),
    };
}

/** @type {(items: any[], cells: (item: any) => Content[]) => HTMLElement} */
const rows = (items, cells) => h('ul', {class: 'summary-rows'}, items.slice(0, ROWS).map((item) => h('li', {}, cells(item).map((cell) => h('span', {}, cell)))));
const note = (...children) => h('p', {class: 'legend'}, children);
const overflow = (items) => items.length > ROWS && note(`and ${items.length - ROWS} more`);

/** @type {(who: any, data: Responses, address: Address) => Content} */
function load({tables, clients}, data, address) {
    const findings = data.doctor?.findings?.filter((finding) => LOAD_FINDINGS.includes(finding.code)) ?? [];
    const dominant = clients.length > 1 && clients[0].nodesPercent > 50 && clientOf(clients[0]);
    return [
        tables.length ? rows(tables, (table) => [
            h('a', {href: address.to('heat', {...UNSELECTED, table: table.name === DROPPED ? undefined : table.name})}, name(table.name)),
            meter(table.nodesPercent / 100, percent(table.nodesPercent)),
        ]) : empty('No recent requests'),
        tables.length > 0 && note('Share of node time', dominant && ['; mostly for client ', h('a', {href: address.to('clients', {client: dominant})}, name(dominant))]),
        findings.slice(0, ROWS).map((finding) => note(brief(finding.text), ' ', runbook(finding))),
        without(data),
    ];
}

/**
 * Routers keep only their latest slow requests, so these are samples, and their number says nothing.
 * @type {(requests: any[], address: Address) => Content}
 */
function slowRequests(requests, address) {
    const {isFixed} = address.time;
    const samples = requests.filter((request) => isFixed || request.at > present() - RECENT).sort((a, b) => b.took_ms - a.took_ms);
    if (!samples.length) return empty(isFixed ? 'No samples in this time range' : 'No samples in the last 15 minutes');
    const [node] = [...Map.groupBy(samples, heldBy)].find(([, held]) => held.length * 2 > samples.length) ?? [];
    return [
        rows(samples, (request) => [
            [h('a', {href: address.around('clients', request.at, 60)}, `${request.command} `, name(request.table || request.key)), ' ',
                h('span', {class: 'muted'}, name(clientOf({...request, name: request.client})))],
            duration(request.took_ms),
        ]),
        note(isFixed ? 'Slowest samples' : 'Slowest samples of the last 15 minutes', node && ['; most waited at ', nodeLink(address, node)]),
    ];
}

/** @type {(operations: any[], address: Address) => Content} */
function openOperations(operations, address) {
    const open = operations.filter((operation) => !operation.finished && !operation.parent);
    const proposals = open.filter((operation) => operation.step === 'proposed').length;
    if (!open.length) return empty('None running or proposed');
    return [rows(open, (operation) => [
        h('a', {href: address.to('operations', {op: operation.id})}, operationTitle(operation)),
        operation.step === 'proposed' ? badge('Proposed', 'info') : operation.paused ? badge('Paused', 'warn') : meter(operation.percent / 100, percent(operation.percent)),
    ]), overflow(open), proposals > 0 && note(`${several(proposals, 'proposal')} awaiting approval`)];
}

/** @type {(entries: any[], view: View) => Content} */
const changes = (entries, view) => !entries.length ? empty('No recent changes') : rows(entries.toReversed(), (entry) => [
    [h('a', {href: view.address.around('events', entry.at, 60)}, moment(entry.at, false)), ' ', command(entry)], setBack(entry, view),
]);

const EVENT_NOUNS = {operation: 'operation', command: 'command', leaders: 'leader change', daemon: 'daemon event', finding: 'finding', alert: 'alert', decision: 'decision'};

/** @type {(unseen: any, address: Address) => Content} */
function sinceLastVisit({entries, omitted}, address) {
    const counts = [...Map.groupBy(entries, (entry) => EVENT_NOUNS[entry.kind])].filter(([noun]) => noun).map(([noun, some]) => several(some.length, noun));
    return note(h('a', {href: address.to('events', {since: lastVisit, until: undefined, span: undefined})}, `Since your last visit (${moment(lastVisit, false)})`),
        `: ${omitted ? 'at least ' : ''}${counts.join(', ') || 'no events'}`);
}

/** @type {(data: Responses, view: View) => Content} */
function tolerance(data, view) {
    if (data.overview?.shards?.unavailable) return empty('Not evaluated while shards are unavailable');
    if (!data.tolerance?.dangers && !(data.tolerance instanceof Failure)) return empty('Simulating failures…');
    return view.part(data.tolerance, ({dangers, outages, lack}) => {
        const isFragile = dangers.some((danger) => !danger.zone && danger.nodes.length === 1);
        const hasOutage = outages.some((outage) => outage.lasts === undefined);
        return [
            h('p', {}, hasOutage ? badge('Some groups are unavailable', 'bad')
                : isFragile ? badge('One node failure can cause an outage', 'warn') : badge('Tolerates any single node failure', 'info')),
            rows(dangers, (danger) => [
                ['Losing ', name(danger.zone ? `zone ${danger.zone}` : danger.nodes.join(' and '))],
                h('span', {class: 'muted', title: `Groups ${list(danger.groups, 20)}`}, `stops ${several(danger.groups.length, 'group')}`),
            ]),
            overflow(dangers), lack && note(brief(lack)),
        ];
    });
}

/**
 * @param {Responses} data With the responses to `askActivity`, and `doctor`, `overview` and `operations`.
 * @param {View} view
 */
export function activity(data, view) {
    const {address, part} = view;
    const panel = (title, key, [text, href], ...children) => card(title, {key, actions: h('a', {href}, text)}, children);
    return h('div', {class: 'panels', 'data-key': 'panels'},
        panel('Busiest tables', 'load', ['Heat map', address.to('heat', UNSELECTED)], part(data.who, (who) => load(who, data, address))),
        panel('Slow requests', 'slow', ['View all', address.to('clients')], part(data.slow, ({requests}) => slowRequests(requests, address))),
        panel('Operations', 'operations', ['View all', address.to('operations')], part(data.operations, ({operations}) => openOperations(operations, address))),
        panel('Recent changes', 'changes', ['View all', address.to('events', {kind: 'change'})], part(data.changes, ({entries}) => changes(entries, view)),
            lastVisit && part(data.unseen, (unseen) => sinceLastVisit(unseen, address))),
        panel('Failure tolerance', 'tolerance', ['Simulate', address.to('whatif')], tolerance(data, view)));
}
