// The Operations page: proposals, running operations and history, or one operation with its reason and steps.

import {UNSELECTED} from './address.js';
import {call} from './api.js';
import {askHealth} from './banner.js';
import {changeButton} from './change.js';
import {card, empty, nodeLink, pageHeader, properties, tableLink, tile, tiles} from './components.js';
import {h, name} from './dom.js';
import {command} from './events.js';
import {findingsCard, isAbout} from './findings.js';
import {elapsed, initiator, isProposal, operationActions, operationLink, operationTable, operationTitle, progress, statusBadge, tablesOf} from './operation.js';
import {bytes, duration, moment, several} from './words.js';

/** @typedef {import('./operation.js').Operation} Operation */

const STEPS_MAX = 200;
/** Milliseconds that linked graphs show before and after an operation. */
const MARGIN = 300_000;

function ask({address}) {
    const operations = call('ops.list');
    if (address.get('op') === undefined) return {operations};
    return {operations, steps: call('story', {operation: Number(address.get('op')), limit: STEPS_MAX}), doctor: askHealth(address.get('op'))};
}

/**
 * @param {{operations?: {operations: Operation[]}}} data
 * @param {View} view
 */
const listPage = (data, view) => [
    pageHeader('Operations', {actions: changeButton(view, 'Rebalance', {verb: 'rebalance', given: {}})}),
    view.part(data.operations, ({operations}) => {
        // Sub-operations are listed on their parent's page.
        const listed = operations.filter(({parent}) => !parent).reverse();
        const proposed = listed.filter(isProposal);
        const running = listed.filter((operation) => !operation.finished && !isProposal(operation));
        const finished = listed.filter((operation) => operation.finished);
        const [succeeded, failed] = ['done', 'failed'].map((outcome) => finished.filter(({step}) => step === outcome).length);
        const paused = running.filter((operation) => operation.paused).length;
        const detail = finished.length ? `Of the last ${finished.length}` : undefined;
        return [
            tiles(
                tile('In progress', running.length, {detail: paused ? `${paused} paused` : undefined}),
                tile('Awaiting approval', proposed.length, {tone: proposed.length ? 'warn' : undefined}),
                tile('Succeeded', succeeded, {detail}),
                tile('Failed', failed, {detail, tone: failed ? 'bad' : undefined})),
            proposed.length ? card('Awaiting approval', {key: 'proposed'}, proposed.map((operation) => openOperation(operation, view))) : [],
            card('In progress', {key: 'running'}, running.length ? running.map((operation) => openOperation(operation, view)) : empty('No operations are running.')),
            card('History', {key: 'finished', actions: h('a', {href: view.address.story({kind: 'operation'})}, 'Events')},
                operationTable(view, finished, {emptyText: 'No operations have finished yet.'})),
        ];
    }),
];

const openOperation = (operation, view) => h('div', {class: 'job', 'data-key': `${operation.id}`},
    h('div', {class: 'described'},
        h('p', {}, h('strong', {}, operationLink(view.address, operation.id, operationTitle(operation))), ' ', statusBadge(operation)),
        h('small', {}, [`#${operation.id}`, initiator(operation), moment(operation.startedAt), operation.reason].join(' · '))),
    h('span', {class: 'row-actions'}, operationActions(view, operation)),
    isProposal(operation) ? [] : progress(operation));

/**
 * @param {{operations?: {operations: Operation[]}, steps?: Object, doctor?: Object}} data
 * @param {View} view
 */
const detailPage = (data, view) => view.part(data.operations, ({operations}) => {
    const {address} = view;
    const id = address.get('op');
    const operation = operations.find((candidate) => candidate.id === Number(id));
    const parent = ['Operations', address.to('operations', {op: undefined})];
    const steps = card('Steps', {key: 'steps'}, view.part(data.steps, timeline));
    // The event log outlasts the controller's records of finished operations.
    if (!operation) return [pageHeader(`Operation ${id}`, {parent, subtitle: 'Not among the recent operations'}), steps];
    const children = operations.filter((candidate) => candidate.parent === operation.id);
    return [
        pageHeader([name(operationTitle(operation)), ' ', statusBadge(operation)], {parent, actions: operationActions(view, operation)}),
        findingsCard(data.doctor, isAbout('operation', id), view),
        h('div', {class: 'columns', 'data-key': 'summary'},
            card('Reason', {key: 'reason'}, h('p', {}, operation.reason)),
            operation.finished ? card('Outcome', {key: 'outcome'}, h('p', {}, operation.outcome || statusBadge(operation)))
                : card('Progress', {key: 'progress'}, isProposal(operation) ? h('p', {}, 'Awaiting approval.') : progress(operation))),
        card('Details', {key: 'details', actions: graphLinks(operation, address)}, details(operation, address)),
        children.length ? card('Sub-operations', {key: 'children'}, operationTable(view, children)) : [],
        steps,
    ];
});

function graphLinks({startedAt, endedAt, work}, address) {
    const range = {...UNSELECTED, since: startedAt - MARGIN, until: endedAt && endedAt + MARGIN, span: undefined};
    return [h('a', {href: address.to('metrics', range)}, 'Metrics'), h('a', {href: address.to('heat', {...range, table: work?.table})}, 'Heat map')];
}

/**
 * @param {Operation} operation
 * @param {Address} address
 */
function details(operation, address) {
    const {work, restore, formerCopy} = operation;
    const groupLink = (group) => h('a', {href: address.story({group})}, group);
    const optional = (label, value, format) => value ? [[label, format(value)]] : [];
    return properties([
        ['ID', operation.id],
        ['Started by', initiator(operation)],
        [isProposal(operation) ? 'Proposed' : 'Started', moment(operation.startedAt)],
        ...optional('Duration', elapsed(operation), duration),
        ...optional('Part of', operation.parent, (parent) => operationLink(address, parent)),
        ...tablesOf(operation).map((table) => ['Table', tableLink(address, table)]),
        ...(operation.nodes ?? []).map((node) => ['Node', nodeLink(address, node)]),
        ...optional('Split key', work?.cut, (key) => h('code', {}, name(key))),
        ...optional(work?.target ? 'Source group' : 'Group', work?.source ?? operation.group, groupLink),
        ...optional('Target group', work?.target, groupLink),
        ...optional('From', operation.from, (node) => nodeLink(address, node)),
        ...optional('To', operation.to, (node) => nodeLink(address, node)),
        ...optional('Data', operation.bytesTotal, bytes),
        ...optional('Recovery point', restore?.at, moment),
        ...optional('Source copy kept until', formerCopy, ({until, note}) => moment(until) + (note ? ` (${note})` : '')),
    ]);
}

const timeline = ({entries, omitted}) => !entries.length ? empty('The event log has no entries for this operation.') : [
    omitted ? h('p', {class: 'muted'}, `${several(omitted, 'earlier step')} not shown.`) : [],
    h('ol', {class: 'steps'}, entries.map((entry) => h('li', {},
        h('time', {}, moment(entry.at)), h('span', {}, entry.command ? command(entry) : entry.text)))),
];

const render = (data, view) => (view.address.get('op') === undefined ? listPage : detailPage)(data, view);

export default {title: 'Operations', uses: () => [], isAlwaysNow: true, every: 2_000, ask, view: render};
