// How an operation is presented on any page: its title, status, progress and actions.

import {changeButton, revertButton} from './change.js';
import {badge, dataTable} from './components.js';
import {h, name} from './dom.js';
import {brief, bytes, capitalize, duration, moment, present} from './words.js';

/**
 * @typedef {{id: number, kind: string, step: string, finished: boolean, paused: boolean, cancelled: boolean, origin: string,
 *     reason: string, percent: number, startedAt: number, endedAt?: number, note: string, undo?: string, parent?: number, group?: number,
 *     from?: string, to?: string, bytesDone?: number, bytesTotal?: number, bytesPerSecond: ?number, secondsLeft: ?number, throttled?: boolean,
 *     work?: Object, restore?: Object, formerCopy?: Object, tables?: string[], nodes?: string[]}} Operation As in docs/reference/kvctl-json.md.
 */

const TITLES = {
    replaceReplica: ({group, from, to}) => `Move replica of group ${group} from ${from}${to ? ` to ${to}` : ''}`,
    replaceNode: ({from, to}) => `Replace ${from}${to ? ` with ${to}` : ''}`,
    drain: ({from}) => `Drain ${from}`,
    decommission: ({nodes}) => `Decommission ${nodes.join(', ')}`,
    transfer: ({group, to}) => `Transfer leadership of group ${group} to ${to}`,
    addReplica: ({group, to}) => `Add replica to group ${group}${to ? ` on ${to}` : ''}`,
    revive: ({group}) => `Recover group ${group} from quorum loss`,
    reconcile: () => 'Reconcile shard ownership',
    backup: () => 'Back up metadata',
    verifyBackup: () => 'Verify metadata backup',
    restore: () => 'Restore metadata',
    backupData: () => 'Back up data',
    verifyData: () => 'Verify data backup',
    restoreTable: ({restore}) => `Restore table ${restore.table}`,
    drill: ({restore}) => `Restore drill${restore ? ` of ${restore.table}` : ''}`,
    verifyTables: ({verification}) => `Verify ${verification.table ? `table ${verification.table}` : 'all tables'}`,
    alterTables: ({tables}) => `Change the engine or replicas of ${tables.join(', ')}`,
    swapTables: ({tables}) => `Swap tables ${tables.join(' and ')}`,
};

const FINAL_STATES = {done: ['Succeeded', 'good'], failed: ['Failed', 'bad'], cancelled: ['Cancelled']};

/** Turns `catchingUp` into `Catching up`. */
const spelledOut = (identifier) => capitalize(identifier.replace(/[A-Z]/g, ' $&').toLowerCase());

/** @param {Operation} operation */
export function operationTitle(operation) {
    const {kind, work} = operation;
    return TITLES[kind]?.(operation) ?? spelledOut(kind) + (work ? ` shard ${work.shard} of ${work.table}` : '');
}

/**
 * @param {Address} address
 * @param {number} id
 * @param {string} [text]
 */
export const operationLink = (address, id, text = `Operation ${id}`) => h('a', {href: address.to('operations', {op: id})}, h('bdi', {}, text));

/**
 * @param {Operation} operation
 * @returns {string[]} The tables that it works on.
 */
export const tablesOf = ({work, restore, tables = []}) => [...new Set([work?.table, restore?.table, restore?.name, ...tables])].filter(Boolean);

/** @param {Operation} operation */
export const isProposal = (operation) => operation.step === 'proposed';

/** @returns {[string, Tone?]} A label and its tone. */
function statusOf(operation) {
    if (operation.finished) return FINAL_STATES[operation.step];
    if (isProposal(operation)) return ['Proposed', 'warn'];
    return operation.paused ? ['Paused', 'warn'] : operation.cancelled ? ['Rolling back', 'warn'] : ['Running', 'info'];
}

/** @param {Operation} operation */
export const statusBadge = (operation) => badge(...statusOf(operation));

/** @param {Operation} operation */
export const initiator = ({origin}) => origin === 'operator' ? 'Operator' : `Rule ${origin}`;

/**
 * @param {Operation} operation
 * @returns {number|undefined} Milliseconds that it has run.
 */
export const elapsed = (operation) => isProposal(operation) ? undefined : Math.max(0, (operation.endedAt ?? present()) - operation.startedAt);

/** @param {Operation} operation One that is running. */
export function progress(operation) {
    const {percent, paused, bytesDone, bytesTotal, bytesPerSecond, secondsLeft} = operation;
    const facts = [
        spelledOut(operation.step),
        bytesTotal && `${bytes(bytesDone)} of ${bytes(bytesTotal)}`,
        !paused && bytesPerSecond && `${bytes(bytesPerSecond)}/s`,
        !paused && secondsLeft && `${duration(secondsLeft * 1_000)} left`,
        operation.throttled && 'throttled for clients or a repair',
        operation.note,
    ];
    return h('div', {class: 'job-progress'},
        h('progress', {max: 100, value: percent, 'aria-label': `Progress of operation ${operation.id}`}), h('strong', {}, `${percent} %`),
        h('span', {class: 'muted'}, facts.filter(Boolean).join(' · ')));
}

/**
 * @param {View} view
 * @param {Operation} operation
 */
export function operationActions(view, operation) {
    const action = (label, verb, more, style) => changeButton(view, label, {verb, given: {operation: operation.id}, ...more}, style);
    if (operation.finished) return revertButton(view, operation);
    if (isProposal(operation)) {
        return [action('Review plan', 'ops.apply', {}, ''), action('Discard', 'ops.cancel', {title: `Discard proposal ${operation.id}`, text: operation.reason})];
    }
    return [operation.paused ? action('Resume', 'ops.resume') : action('Pause', 'ops.pause'), operation.cancelled ? [] : action('Cancel', 'ops.cancel')];
}

/**
 * @param {View} view
 * @param {Operation[]} operations
 * @param {Object} [options] For `dataTable`.
 */
export const operationTable = (view, operations, options) => dataTable(view, [
    {title: 'ID', cell: ({id}) => id, sort: ({id}) => id},
    {title: 'Operation', sort: operationTitle, cell: (operation) => h('div', {class: 'described'},
        operationLink(view.address, operation.id, operationTitle(operation)),
        operation.origin === 'operator' ? [] : h('small', {}, brief(operation.reason, 160)))},
    {title: 'Status', sort: (operation) => statusOf(operation)[0],
        cell: (operation) => [statusBadge(operation), operation.finished || isProposal(operation) ? '' : ` ${operation.percent} %`]},
    {title: 'Started by', cell: (operation) => name(initiator(operation)), sort: initiator},
    {title: 'Started', cell: ({startedAt}) => moment(startedAt), sort: ({startedAt}) => startedAt, numeric: true},
    {title: 'Duration', cell: (operation) => duration(elapsed(operation)), sort: elapsed, numeric: true},
    {title: 'Actions', cell: (operation) => h('span', {class: 'row-actions'}, operationActions(view, operation)), numeric: true},
], operations, {
    caption: 'Operations', key: ({id}) => `${id}`, ...options,
    filter: (operation) => [operation.id, operationTitle(operation), statusOf(operation)[0], operation.origin, operation.reason].join(' '),
});
