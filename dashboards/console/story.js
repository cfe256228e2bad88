// What happened, and why: one list, the newest first. Or what has come of it: what differs between a moment and now.

import {SELECTION, SUBJECTS, UNSELECTED} from './address.js';
import {call} from './api.js';
import {changeButton, undoButton} from './change.js';
import {h, name, table} from './dom.js';
import {runbook} from './runbook.js';
import {before, clock, day, duration, field, kvctl, moment, present, quoted, several, timeZone} from './words.js';

const KINDS = {change: 'changes by people', operation: 'operations', command: 'commands', decision: 'decisions', leaders: 'leaders', daemon: 'daemons',
    finding: 'findings', relief: 'relief', alert: 'alerts'};
const LIMIT = 200;

const subjectOf = (address) => SUBJECTS.find((word) => address.get(word) !== undefined);

/// The moment that now is compared with; undefined for the list.
const momentOf = (address) => /^[1-9]\d{0,14}$/.test(address.get('compare')) ? Number(address.get('compare')) : undefined;

function ask({address}) {
    const {since, until} = address.time;
    const subject = subjectOf(address);
    const value = address.get(subject);
    const given = !subject ? {} : subject === 'op' ? {operation: Number(value), since: undefined, until: undefined}
        : {[subject]: SELECTION.includes(subject) ? value : Number(value)};
    if (momentOf(address)) return {comparison: call('story.compare', {...given, since: momentOf(address), limit: LIMIT})};
    return {story: call('story', {since, until, limit: LIMIT, kind: address.get('kind'), words: address.get('words'), ...given}), operations: call('ops.list')};
}

const show = (data, view) => {
    const {address} = view;
    const subject = subjectOf(address);
    return [
        h('h1', {}, momentOf(address) ? 'What is different' : 'What happened',
            subject && !SELECTION.includes(subject) ? [` with ${subject === 'op' ? 'operation' : subject} ${address.get(subject)} `,
                h('a', {href: address.to('story', {[subject]: undefined})}, 'show all')] : ''),
        momentOf(address) ? comparison(data, view) : list(data, view),
    ];
};

/// The controller is asked when nothing was typed for so many milliseconds.
const PAUSE = 300;
let typing;

function search(event, view) {
    const input = event.target;
    clearTimeout(typing);
    // Not each word that was tried is a step back.
    typing = setTimeout(() => input.isConnected && location.replace(view.address.to('story', {words: input.value})), PAUSE);
}

function list(data, view) {
    const {address} = view;
    const wanted = address.get('kind');
    const evening = new Date(present());
    evening.setDate(evening.getDate() - 1);
    // What is being typed is newer than the address.
    const typed = document.activeElement?.type === 'search' ? document.activeElement.value : undefined;
    return [
        h('div', {class: 'tools'},
            h('span', {role: 'group', 'aria-label': 'Kind'},
                h('a', {href: address.to('story', {kind: undefined}), 'aria-current': wanted ? undefined : 'true'}, 'all'),
                Object.entries(KINDS).map(([kind, text]) => h('a', {href: address.to('story', {kind}), 'aria-current': wanted === kind ? 'true' : undefined}, text))),
            h('input', {type: 'search', placeholder: 'with these words', 'aria-label': 'with these words', value: typed ?? address.get('words') ?? '',
                oninput: (event) => search(event, view)}),
            h('a', {href: address.to('story', {compare: evening.setHours(18, 0, 0, 0), op: undefined})}, 'compare with yesterday 18:00')),
        view.part(data.story, ({entries, omitted}) => [
            entries.length ? [] : h('p', {}, address.get('words') ? 'Nothing in this time has these words.' : 'Nothing of that happened in this time.'),
            [...Map.groupBy(entries.toReversed(), (one) => day(one.at))].map(([one, some]) => h('section', {class: 'card story', 'data-key': one},
                h('h2', {}, `${one}, ${timeZone(some[0].at)}`), some.map((entry) => line(entry, data, view)))),
            omitted ? h('p', {}, `${several(omitted, 'earlier entry', 'earlier entries')}: `,
                h('a', {href: address.to('story', {until: before(entries[0].at, entries.at(-1).at), since: address.time.since, span: undefined})}, 'show those before')) : [],
        ]),
    ];
}

const DIFFERENCES = {setting: 'Settings', node: 'Nodes', table: 'Tables', shard: 'Shards', replicas: 'Replicas'};

function comparison(data, view) {
    const {address} = view;
    const asked = momentOf(address);
    const subject = subjectOf(address);
    const choose = (event) => {
        event.preventDefault();
        const at = new Date(event.target.elements.moment.value).getTime();
        if (!(at > 0 && at <= present())) return view.say('that has to be a time that has been', 'warning');
        location.hash = address.to('story', {compare: at});
    };
    const events = (changes) => address.to('story', {...Object.fromEntries(['compare', 'kind', 'words', 'until', 'span'].map((word) => [word, undefined])), since: asked, ...changes});
    const how = (one) => events({
        ...Object.fromEntries(SUBJECTS.map((word) => [word, undefined])),
        ...one.setting ? {words: one.setting} : one.table ? {table: one.table} : one.kind === 'node' ? {node: one.nodes[0]} : {group: one.groups[0]},
    });
    const back = (one) => changeButton(view, 'Change it back', {
        verb: 'config.set', given: {name: one.setting, value: one.then}, title: `Change ${one.setting}`, text: `It was ${one.then} then.`,
        fields: [{name: 'value', label: 'Value'}],
    });
    return [
        h('form', {class: 'tools', onsubmit: choose},
            h('label', {class: 'inline'}, 'Compare with', h('input', {type: 'datetime-local', name: 'moment', required: true, value: field(asked)})),
            h('button', {}, 'Compare'), h('a', {href: events()}, 'all that happened since')),
        view.part(data.comparison, ({since, limit, differences, omitted}) => [
            limit ? h('p', {class: 'warning'}, `The story does not reach back so far: ${limit}. This compares with ${moment(since)}.`) : [],
            differences.length ? [] : h('p', {}, `Nothing differs from ${moment(since)}.`),
            [...Map.groupBy(differences, (one) => one.kind)].map(([kind, some]) => h('section', {class: 'card differences', 'data-key': kind},
                h('h2', {}, DIFFERENCES[kind]),
                table([['What', (one) => h('a', {href: how(one), title: 'how it came to that'}, h('bdi', {}, one.what))], ['Then', (one) => one.then || '-'],
                    ['Now', (one) => [h('strong', {}, one.now || '-'), one.setting ? [' ', back(one)] : []]], ['Changed', (one) => moment(one.at)]],
                some, {key: (one) => one.what, caption: DIFFERENCES[kind]}))),
            omitted ? h('p', {}, `${omitted} more: kvctl shows all.`) : [],
        ]),
        h('code', {class: 'line'}, `TZ=${quoted(Intl.DateTimeFormat().resolvedOptions().timeZone)} `
            + kvctl(['story', ...subject ? [subject, address.get(subject)] : []], ['--compare', `${day(asked)} ${clock(asked)}`])),
    ];
}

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
                code ? [runbook({code, text: entry.text}), ' says what to do'] : [],
                entry.operation ? h('a', {href: address.story({op: entry.operation})}, 'each step') : [],
                entry.table ? h('a', {href: address.story({table: entry.table})}, 'all of table ', name(entry.table)) : [],
                entry.nodes.slice(0, 4).map((node) => h('a', {href: address.story({node})}, 'all of ', name(node))),
                entry.groups.slice(0, 4).map((group) => h('a', {href: address.story({group})}, `all of group ${group}`)),
                h('a', {href: address.around('heat', entry.at, 1_800, {...UNSELECTED, table: entry.table})}, 'load at that time'),
                h('a', {href: address.around('who', entry.at, 30)}, 'slow requests then'),
                h('a', {href: address.to('story', {compare: entry.at, op: undefined})}, 'compare with then'),
                undoButton(view, data.operations?.operations?.find((one) => one.id === entry.operation) ?? {}),
                setBack(entry, view))));
}

/// Who wanted what, and what that changed.
export function command({text, command: asked}) {
    return [h('strong', {}, asked.proven && !asked.proven.endsWith(` ${asked.caller}`) ? `${asked.proven} as ` : '', asked.caller, ': '), text || [
        asked.outcome === 'refused' ? h('span', {class: 'warning'}, 'refused: ') : '', `${asked.verb.replaceAll('.', ' ')} ${words(asked)}`]];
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
    const former = / now, was (.+?): set by /.exec(entry.text)?.[1];
    if (!former) return [];
    return changeButton(view, 'Change it back', {
        verb: 'config.set', given: {name: setting, value: former}, title: `Change ${setting}`, text: `It was ${former} before.`,
        fields: [{name: 'value', label: 'Value'}],
    });
}

export default {title: 'Story', uses: (address) => [subjectOf(address)], isHistory: true, isNow: momentOf, every: 10_000, ask, view: show};
