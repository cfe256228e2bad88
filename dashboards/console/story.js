// What happened, and why: one list, the newest first.

import {SELECTION, SUBJECTS} from './address.js';
import {call} from './api.js';
import {changeButton, undoButton} from './change.js';
import {h, name} from './dom.js';
import {runbook} from './now.js';
import {clock, day, duration, several, timeZone} from './words.js';

const KINDS = {change: 'changes by people', operation: 'operations', command: 'commands', decision: 'decisions', leaders: 'leaders', daemon: 'daemons',
    finding: 'findings', relief: 'relief', alert: 'alerts'};
const LIMIT = 200;

const subjectOf = (address) => SUBJECTS.find((word) => address.get(word) !== undefined);

function ask({address}) {
    const {since, until} = address.time;
    const subject = subjectOf(address);
    const value = address.get(subject);
    const given = !subject ? {} : subject === 'op' ? {operation: Number(value), since: undefined, until: undefined}
        : {[subject]: SELECTION.includes(subject) ? value : Number(value)};
    return {story: call('story', {since, until, limit: LIMIT, kind: address.get('kind'), ...given}), operations: call('ops.list')};
}

const show = (data, view) => {
    const {address, own} = view;
    const wanted = address.get('kind');
    const subject = subjectOf(address);
    return [
        h('h1', {}, 'What happened', subject && !SELECTION.includes(subject) ? [` with ${subject === 'op' ? 'operation' : subject} ${address.get(subject)} `,
            h('a', {href: address.to('story', {[subject]: undefined})}, 'show all')] : ''),
        h('div', {class: 'tools'},
            h('span', {role: 'group', 'aria-label': 'Kind'},
                h('a', {href: address.to('story', {kind: undefined}), 'aria-current': wanted ? undefined : 'true'}, 'all'),
                Object.entries(KINDS).map(([kind, text]) => h('a', {href: address.to('story', {kind}), 'aria-current': wanted === kind ? 'true' : undefined}, text))),
            h('input', {type: 'search', placeholder: 'with these words', 'aria-label': 'with these words', value: own.text ?? '',
                oninput: (event) => { own.text = event.target.value; view.redraw(); }})),
        view.part(data.story, ({entries, omitted}) => {
            const text = (own.text ?? '').toLowerCase();
            const shown = entries.filter((one) => !text || JSON.stringify(one).toLowerCase().includes(text)).reverse();
            return [
                shown.length ? [] : h('p', {}, omitted ? `None of the last ${entries.length} entries has these words.` : 'Nothing of that happened in this time.'),
                [...Map.groupBy(shown, (one) => day(one.at))].map(([one, some]) => h('section', {class: 'card story', 'data-key': one},
                    h('h2', {}, `${one}, ${timeZone(some[0].at)}`), some.map((entry) => line(entry, data, view)))),
                omitted ? h('p', {}, `${several(omitted, 'earlier entry', 'earlier entries')}: `,
                    h('a', {href: address.to('story', {until: entries[0].at, since: address.time.since, span: undefined})}, 'show those before')) : [],
            ];
        }),
    ];
};

function line(entry, data, view) {
    const {address} = view;
    const asked = entry.command;
    // Findings and alerts begin with the name of their page.
    const code = ['finding', 'alert'].includes(entry.kind) && /^(\w+)/.exec(entry.text)?.[1];
    return h('details', {'data-key': `${entry.at} ${entry.kind} ${entry.operation ?? asked?.number ?? entry.text}`},
        h('summary', {}, h('time', {}, clock(entry.at)), h('span', {class: `mark ${entry.kind}`, title: entry.kind}),
            h('span', {class: 'text'}, asked ? command(entry) : entry.text)),
        h('div', {class: 'more'},
            entry.until ? h('p', {}, `took ${duration(entry.until - entry.at)}`) : [],
            asked ? h('p', {}, `from ${asked.address}; `, h('code', {}, asked.arguments), asked.text ? `; ${asked.text}` : '') : [],
            h('p', {class: 'ways'},
                code ? [runbook({code}), ' says what to do'] : [],
                entry.operation ? h('a', {href: address.story({op: entry.operation})}, 'each step') : [],
                entry.table ? h('a', {href: address.story({table: entry.table})}, 'all of table ', name(entry.table)) : [],
                entry.nodes.slice(0, 4).map((node) => h('a', {href: address.story({node})}, 'all of ', name(node))),
                entry.groups.slice(0, 4).map((group) => h('a', {href: address.story({group})}, `all of group ${group}`)),
                h('a', {href: address.around('heat', entry.at, 1_800, {table: entry.table})}, 'load at that time'),
                h('a', {href: address.around('who', entry.at, 30)}, 'slow requests then'),
                undoButton(view, data.operations?.operations?.find((one) => one.id === entry.operation) ?? {}),
                setBack(entry, view))));
}

/// Who wanted what, and what that changed.
export function command({text, command: asked}) {
    return [h('strong', {}, asked.proven && !asked.proven.endsWith(` ${asked.caller}`) ? `${asked.proven} as ` : '', asked.caller, ': '), text || [
        asked.outcome === 'refused' ? h('span', {class: 'warning'}, 'refused: ') : '', `${asked.verb} ${words(asked)}`]];
}

/// As the audit log has them; of very long ones only the beginning is kept.
function given(command) {
    try {
        return JSON.parse(command.arguments);
    } catch {
        return {};
    }
}

/// What it was about, where nothing is told of it but the command.
function words(command) {
    const text = Object.entries(given(command)).map(([key, value]) => `${key}=${value}`).join(' ');
    return command.outcome === 'refused' ? `${text}: ${command.text}` : text;
}

/// A setting that was changed can be changed again.
export function setBack(entry, view) {
    if (entry.command?.verb !== 'config.set' || entry.command.outcome !== 'done') return [];
    const setting = given(entry.command).name;
    // The value before stands in the sentence, if it was another one.
    const before = / now, was (.+?): set by /.exec(entry.text)?.[1];
    if (!before) return [];
    return changeButton(view, 'Change it back', {
        verb: 'config.set', given: {name: setting, value: before}, title: `Change ${setting}`, text: `It was ${before} before.`,
        fields: [{name: 'value', label: 'Value'}],
    });
}

export default {title: 'Story', uses: (address) => [subjectOf(address)], isHistory: true, every: 10_000, ask, view: show};
