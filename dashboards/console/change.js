// Changes: what would be done and the line for kvctl come first, then the question.

import {call} from './api.js';
import {h, patchChildren, table} from './dom.js';
import {bytes, commandLine, count, duration, several} from './words.js';

/// Verbs that answer what they would do.
const PLANNED = ['replace', 'replica.add', 'drain', 'transfer', 'rebalance', 'split', 'move', 'merge', 'ops.apply'];

/// Asks, and does it if wanted. `change`: `verb`, `given` (its arguments), `title`, `text` (what it means, where no plan
/// tells), `fields` (what one may still choose: name, label, what an input has, and `instead` of which argument), `word` (to be typed first).
export function offer(view, change) {
    const given = {...change.given};
    const state = {isReady: false, round: 0};
    const dialog = h('dialog', {'aria-labelledby': 'change-title'});
    const isPlanned = PLANNED.includes(change.verb);

    /// `pause`: in milliseconds, in which somebody may go on typing.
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
    const carryOut = async (event) => {
        event.preventDefault();
        if (!state.isReady) return;
        if (change.word && event.target.elements.word.value !== change.word) {
            state.reason = `that is not ${change.word}`;
            return draw();
        }
        Object.assign(state, {isReady: false, isSent: true});
        draw();
        try {
            // What was shown is done, or nothing.
            const answer = state.plan && change.verb !== 'ops.apply'
                ? await call('apply', {plan: state.plan}) : await call(change.verb, given);
            dialog.close();
            const id = answer.operation?.id;
            view.say(id ? `operation ${id} has begun` : 'done');
            view.reload();
        } catch (error) {
            // Nobody repeats without a look what may have been done.
            const isUnknown = ['unknownOutcome', 'unreachable'].includes(error.code);
            Object.assign(state, isUnknown ? {reason: `${error.message}. Story shows whether it was done.`}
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
    // Fields and buttons stay the same elements: else a click that begins before this and ends behind it would be none.
    const draw = () => patchChildren(dialog, [h('form', {onsubmit: carryOut},
        h('h2', {id: 'change-title'}, change.title),
        change.text ? h('p', {}, change.text) : [],
        (change.fields ?? []).map((field) => h('label', {}, field.label, field.choices
            ? h('select', {name: field.name, oninput: choose(field), value: String(change.given[field.name] ?? '')},
                field.choices.map(([value, text]) => h('option', {value}, text)))
            : h('input', {name: field.name, type: field.type ?? 'text', placeholder: field.hint, oninput: choose(field),
                value: change.given[field.name] ?? '', min: field.min, max: field.max}))),
        h('p', {}, h('code', {class: 'line'}, commandLine(change.verb, given))),
        state.plan ? planned(state.plan) : isPlanned && !state.reason ? h('p', {class: 'waiting'}, 'Making the plan …') : [],
        state.reason ? h('p', {class: 'warning', role: 'alert'}, state.reason) : [],
        view.mayChange ? [] : h('p', {class: 'warning'}, 'You may look. Changes need the role operator.'),
        change.word ? h('label', {'data-key': 'word'}, `Type ${change.word} to go on`, h('input', {name: 'word', required: true, autocomplete: 'off'})) : [],
        h('p', {class: 'answers', 'data-key': 'answers'},
            h('button', {type: 'button', class: 'plain', onclick: () => dialog.close()}, 'Leave it'),
            h('button', {disabled: !state.isReady || !view.mayChange}, 'Do it')))]);
    dialog.addEventListener('close', () => dialog.remove());
    document.body.append(dialog);
    draw();
    dialog.showModal();
    plan();
}

/// A button for it.
export const changeButton = (view, text, change, kind = 'plain') =>
    h('button', {type: 'button', class: kind, onclick: () => offer(view, change)}, text);

/// A button for the command that takes an operation back, if there is one. `undo`: its line for kvctl.
export function undoButton(view, {id, undo, group, from}) {
    const [, command, number] = /^kvctl (ops cancel|ops reverse|merge|transfer) (\d+)/.exec(undo) ?? [];
    const change = {
        'ops cancel': {verb: 'ops.cancel', given: {operation: id}, text: 'It is under way: its unfinished part is taken back.'},
        'ops reverse': {verb: 'ops.reverse', given: {operation: id}, text: 'A new operation moves back what this one has moved.'},
        'merge': {verb: 'merge', given: {shard: Number(number)}},
        'transfer': {verb: 'transfer', given: {group, node: from}},
    }[command];
    return change ? changeButton(view, 'Take it back', {...change, title: `Take back operation ${id}`}) : [];
}

/// A plan as kvctl has it.
export function planned(plan) {
    const change = (part, paint) => (row) => {
        const [before, after] = [row.before?.[part], row.after?.[part]].map((value) => paint(value));
        return before === after ? before : `${before} → ${after}`;
    };
    const counted = [['requests/s', change('operations', count), true], ['size', change('bytes', bytes), true]];
    return h('div', {class: 'plan'},
        h('p', {}, h('strong', {}, plan.summary)),
        plan.grounds ? h('p', {}, `because ${plan.grounds}`) : [],
        plan.warning ? h('p', {}, h('strong', {}, 'Warning: '), plan.warning) : [],
        h('ol', {}, plan.steps.map((step) => h('li', {}, step))),
        h('p', {}, plan.bytes ? `Copies ${bytes(plan.bytes)}, `
            + (plan.seconds === null ? 'for how long is not known yet. ' : `for about ${duration(plan.seconds * 1_000)}. `) : '',
        `Pause for clients: ${plan.pause}`),
        plan.groups.length ? table([['group', (row) => row.group ?? 'new'], ...counted], plan.groups, {caption: 'Groups'}) : [],
        plan.nodes.length ? table([['node', (row) => row.node], ...counted], plan.nodes, {caption: 'Nodes'}) : [],
        plan.skipped.length ? h('details', {}, h('summary', {}, `${several(plan.skipped.length, 'place')} not taken`),
            h('ul', {}, plan.skipped.map((one) => h('li', {}, `${one.node ?? `group ${one.group}`}: ${one.reason}`)))) : []);
}
