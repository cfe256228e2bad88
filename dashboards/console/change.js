// The dialog that precedes every change: it shows the plan or effect and the equivalent kvctl command.

import {call} from './api.js';
import {properties} from './components.js';
import {h, patchChildren, table} from './dom.js';
import {bytes, commandLine, count, duration, several} from './words.js';

/**
 * @typedef {Object} Field An argument that the user can edit.
 * @property {string} name
 * @property {string} label
 * @property {string} [hint]
 * @property {string} [type]
 * @property {number} [min]
 * @property {number} [max]
 * @property {string[][]} [choices] Pairs of value and label.
 * @property {(text: string) => *} [read] Converts the input.
 * @property {string} [instead] The argument that this one replaces when it is filled in.
 *
 * @typedef {Object} Change
 * @property {string} verb
 * @property {Object} given The call's arguments.
 * @property {Field[]} [fields]
 * @property {string} [title] This and the following default to the verb's entry in `DESCRIPTIONS`.
 * @property {*} [text] The effect, where no plan shows it.
 * @property {string} [word] What the user must type to confirm.
 */

/** Calls that support a dry run. */
const PLANNED = ['replace', 'replica.add', 'drain', 'transfer', 'rebalance', 'split', 'move', 'merge', 'ops.apply'];

const DESCRIPTIONS = {
    'replace': ({node, group}) => ({title: group ? `Replace the replica of group ${group} on ${node}` : `Replace ${node}`}),
    'replica.add': ({group}) => ({title: `Add a replica to group ${group}`}),
    'drain': ({node}) => ({title: `Drain ${node}`}),
    'drain.end': ({node}) => ({title: `End the drain of ${node}`, text: 'The node can receive replicas again.'}),
    'transfer': ({node, group}) => ({title: `Make ${node} the leader of group ${group}`}),
    'rebalance': () => ({title: 'Rebalance the cluster'}),
    'split': (given) => ({title: `Split a shard of ${given.table}`}),
    'move': ({shard}) => ({title: `Move shard ${shard}`}),
    'merge': ({shard}) => ({title: `Merge shard ${shard} with the next shard`}),
    'node.remove': ({node}) => ({title: `Remove ${node}`, text: 'The node will not be able to rejoin the cluster.', word: node}),
    'node.maintenance': ({node}) => ({title: `Start maintenance of ${node}`, text: 'Moves leaders off the node, and suspends its repair and alerts until maintenance ends.'}),
    'node.maintenance.end': ({node}) => ({title: `End maintenance of ${node}`}),
    'node.probation.end': ({node}) => ({title: `End probation of ${node}`, text: 'Clears the failure history of the node. Fix the cause first.'}),
    'node.weight': ({node}) => ({title: `Set the weight of ${node}`, text: 'The weight is its relative share of load and replicas. The default is 10; with 0 it receives nothing new.'}),
    'router.remove': ({name}) => ({title: `Remove ${name}`, text: 'The router is no longer monitored. It registers again if it reconnects.'}),
    'config.set': ({name, value}) => ({title: `Set ${name} to ${value}`}),
    'ops.apply': ({operation}) => ({title: `Apply proposal ${operation}`, text: 'Choices that the rule left open are made at the start, and may differ from this plan.'}),
    'ops.pause': ({operation}) => ({title: `Pause operation ${operation}`, text: 'The operation stays paused until you resume it, even after a controller failover.'}),
    'ops.resume': ({operation}) => ({title: `Resume operation ${operation}`, text: 'The operation continues from its current step.'}),
    'ops.cancel': ({operation}) => ({title: `Cancel operation ${operation}`, text: 'Unfinished work is rolled back. An operation past its point of no return completes instead.'}),
    'ops.reverse': ({operation}) => ({title: `Revert operation ${operation}`, text: 'A new operation moves the data back.'}),
    'backup.now': () => ({title: 'Back up the metadata', text: 'Takes a snapshot of the metadata. Table data is not included.'}),
    'backup.verify': () => ({title: 'Verify the metadata backup', text: 'Reads every object to find damaged or missing ones.'}),
    'data-backup.now': () => ({title: 'Back up the data', text: 'Flushes all earlier writes to the backup.'}),
    'data-backup.verify': () => ({title: 'Verify the data backup', text: 'Reads every object to find damaged or missing ones.'}),
    'data-backup.drill': () => ({title: 'Run a restore drill', text: 'Restores the least recently tested table, compares it with the original, and drops the copy.'}),
};

/**
 * @param {Change} change
 * @returns {Change} With the defaults of its verb.
 */
export const described = (change) => ({title: 'Apply this change', ...DESCRIPTIONS[change.verb]?.(change.given), ...change});

/**
 * @param {{table: string, shard?: number, at?: string}} given
 * @returns {Change}
 */
export const splitChange = (given) => ({verb: 'split', given, fields: [
    {name: 'at', label: 'Split key', hint: 'Automatic: the midpoint by load or size', instead: 'shard'},
    {name: 'to', label: 'Move one half to', choices: [['', 'The best-suited group'], ['new', 'A new group'], ['none', 'Do not move']]},
]});

/**
 * Opens the dialog, and applies the change if the user confirms.
 * @param {View} view
 * @param {Change} requested
 */
export function offer(view, requested) {
    const change = described(requested);
    const given = {...change.given};
    const state = {isReady: false, round: 0};
    const dialog = h('dialog', {'aria-labelledby': 'change-title'});
    const isPlanned = PLANNED.includes(change.verb);

    /** `pause`: milliseconds to wait for further typing. */
    const plan = async (pause = 0) => {
        const mine = ++state.round;
        Object.assign(state, {plan: undefined, reason: undefined, isReady: !isPlanned});
        draw();
        if (!isPlanned) return;
        await new Promise((resolve) => setTimeout(resolve, pause));
        if (mine !== state.round) return;
        const news = await call(change.verb, {...given, dryRun: true}).then((answer) => ({plan: answer, isReady: true}), (error) => ({reason: error.message}));
        if (mine !== state.round) return;
        Object.assign(state, news);
        draw();
    };
    const submit = async (event) => {
        event.preventDefault();
        if (!state.isReady) return;
        if (change.word && event.target.elements.word.value !== change.word) {
            state.reason = `The name does not match ${change.word}.`;
            return draw();
        }
        Object.assign(state, {isReady: false, isSent: true});
        draw();
        try {
            // The controller runs exactly the plan shown, or refuses it.
            const answer = state.plan && change.verb !== 'ops.apply'
                ? await call('apply', {plan: state.plan}) : await call(change.verb, given);
            dialog.close();
            const id = answer.operation?.id;
            view.say(id ? ['Change applied. ', h('a', {href: view.address.to('operations', {op: id})}, `View operation ${id}`)] : 'Change applied.');
            view.reload();
        } catch (error) {
            // A change that may have been applied must not be retried blindly.
            const isUnknown = ['unknownOutcome', 'unreachable'].includes(error.code);
            Object.assign(state, isUnknown ? {reason: `${error.message}. Check Events to see whether the change was applied.`}
                : {reason: error.message, isReady: !isPlanned, isSent: false});
            draw();
            if (isUnknown) view.reload();
        }
    };
    const choose = (field) => (event) => {
        if (state.isSent) return;
        const text = event.target.value;
        given[field.name] = text === '' ? undefined : field.read ? field.read(text) : text;
        if (field.instead) given[field.instead] = text === '' ? change.given[field.instead] : undefined;
        plan(field.choices ? 0 : 300);
    };
    // Patching keeps the elements, so a redraw between mouse down and mouse up does not lose the click.
    const draw = () => patchChildren(dialog, [h('form', {onsubmit: submit},
        h('h2', {id: 'change-title'}, change.title),
        change.text ? h('p', {}, change.text) : [],
        (change.fields ?? []).map((field) => h('label', {}, field.label, field.choices
            ? h('select', {name: field.name, oninput: choose(field), value: String(change.given[field.name] ?? '')},
                field.choices.map(([value, text]) => h('option', {value}, text)))
            : h('input', {name: field.name, type: field.type ?? 'text', placeholder: field.hint, oninput: choose(field),
                value: change.given[field.name] ?? '', min: field.min, max: field.max}))),
        h('p', {}, h('code', {class: 'line'}, commandLine(change.verb, given))),
        state.plan ? planned(state.plan) : isPlanned && !state.reason ? h('p', {class: 'waiting'}, 'Planning…') : [],
        state.reason ? h('p', {class: 'warning', role: 'alert'}, state.reason) : [],
        view.mayChange ? [] : h('p', {class: 'warning'}, 'Applying changes requires the operator role.'),
        change.word ? h('label', {'data-key': 'word'}, `Type ${change.word} to confirm`, h('input', {name: 'word', required: true, autocomplete: 'off'})) : [],
        h('p', {class: 'answers', 'data-key': 'answers'},
            h('button', {type: 'button', class: 'plain', onclick: () => dialog.close()}, 'Close'),
            h('button', {disabled: !state.isReady || !view.mayChange}, 'Apply')))]);
    dialog.addEventListener('close', () => dialog.remove());
    document.body.append(dialog);
    draw();
    dialog.showModal();
    plan();
}

/** A button that opens the dialog. */
export const changeButton = (view, text, change, kind = 'plain') =>
    h('button', {type: 'button', class: kind, onclick: () => offer(view, change)}, text);

/** A Revert button, if the operation has an `undo` command that the console can run. */
export function revertButton(view, operation) {
    const {id, undo, group, from} = operation;
    const [, command, number] = /^kvctl (ops cancel|ops reverse|shard merge|group transfer-leader) (\d+)/.exec(undo) ?? [];
    const change = {
        'ops cancel': {verb: 'ops.cancel', given: {operation: id}},
        'ops reverse': {verb: 'ops.reverse', given: {operation: id}},
        'shard merge': {verb: 'merge', given: {shard: Number(number)}},
        'group transfer-leader': {verb: 'transfer', given: {group, node: from}},
    }[command];
    return change ? changeButton(view, 'Revert', {...change, title: `Revert operation ${id}`}) : [];
}

/** Renders the result of a dry run. */
function planned(plan) {
    const change = (part, paint) => (row) => {
        const [before, after] = [row.before?.[part], row.after?.[part]].map((value) => paint(value));
        return before === after ? before : `${before} → ${after}`;
    };
    const counted = [['Requests/s', change('operations', count), true], ['Size', change('bytes', bytes), true]];
    return h('div', {class: 'plan'},
        h('p', {}, h('strong', {}, plan.summary)),
        plan.grounds ? h('p', {}, `Reason: ${plan.grounds}`) : [],
        plan.warning ? h('p', {class: 'warn'}, h('strong', {}, 'Warning: '), plan.warning) : [],
        h('ol', {}, plan.steps.map((step) => h('li', {}, step))),
        properties([
            ...plan.bytes ? [['Data to copy', bytes(plan.bytes)], ['Estimated time', plan.seconds === null ? 'Unknown' : duration(plan.seconds * 1_000)]] : [],
            ['Pause for clients', plan.pause],
        ]),
        plan.groups.length ? table([['Group', (row) => row.group ?? 'new'], ...counted], plan.groups, {caption: 'Groups'}) : [],
        plan.nodes.length ? table([['Node', (row) => row.node], ...counted], plan.nodes, {caption: 'Nodes'}) : [],
        plan.skipped.length ? h('details', {}, h('summary', {}, several(plan.skipped.length, 'rejected target')),
            h('ul', {}, plan.skipped.map((one) => h('li', {}, `${one.node ?? `group ${one.group}`}: ${one.reason}`)))) : []);
}
