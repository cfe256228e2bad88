// The Events page: the event log, newest first, or the differences between an earlier time and now.

import {SELECTION, SUBJECTS, UNSELECTED} from './address.js';
import {call} from './api.js';
import {changeButton, revertButton} from './change.js';
import {badge, card, empty, pageHeader, tabs} from './components.js';
import {h, name, table} from './dom.js';
import {operationLink} from './operation.js';
import {searchBox} from './paging.js';
import {runbook} from './runbook.js';
import {before, clock, day, duration, field, kvctl, moment, present, quoted, several, timeZone} from './words.js';

/** @typedef {{at: number, kind: string, text: string, events: {type: string, fields: Object}[], command?: Object}} Entry */

const FILTERS = {change: 'User changes', operation: 'Operations', command: 'Commands', decision: 'Decisions', leaders: 'Leaders', daemon: 'Daemons',
    finding: 'Findings', alert: 'Alerts', relief: 'Resolved'};
/** @type {Record<string, [string, Tone?]>} */
const BADGES = {operation: ['Operation', 'info'], command: ['Command'], decision: ['Decision'], leaders: ['Leader'], daemon: ['Daemon'],
    finding: ['Finding', 'warn'], alert: ['Alert', 'bad'], relief: ['Resolved', 'good']};
const DIFFERENCES = {setting: 'Settings', node: 'Nodes', table: 'Tables', shard: 'Shards', replicas: 'Replicas'};
const LIMIT = 200;

const subjectOf = (address) => SUBJECTS.find((word) => address.get(word) !== undefined);

/** The time to compare with, in Unix milliseconds; undefined shows the log. */
const comparedTime = (address) => /^[1-9]\d{0,14}$/.test(address.get('compare')) ? Number(address.get('compare')) : undefined;

function ask({address}) {
    const {since, until} = address.time;
    const subject = subjectOf(address);
    const value = address.get(subject);
    const given = !subject ? {} : subject === 'op' ? {operation: Number(value), since: undefined, until: undefined}
        : {[subject]: SELECTION.includes(subject) ? value : Number(value)};
    if (comparedTime(address)) return {comparison: call('story.compare', {...given, since: comparedTime(address), limit: LIMIT})};
    return {log: call('story', {since, until, limit: LIMIT, kind: address.get('kind'), words: address.get('words'), ...given}), operations: call('ops.list')};
}

function render(data, view) {
    const {address} = view;
    const subject = subjectOf(address);
    // The frame shows the other filters.
    const subtitle = subject && !SELECTION.includes(subject) ? [`Only ${subject === 'op' ? 'operation' : subject} ${address.get(subject)} · `,
        h('a', {href: address.to('events', {[subject]: undefined})}, 'Show all')] : undefined;
    if (comparedTime(address)) {
        return [pageHeader(`Changes since ${moment(comparedTime(address), false)}`, {subtitle, parent: ['Events', address.to('events', {compare: undefined})]}),
            comparison(data, view)];
    }
    const yesterday = new Date(present());
    yesterday.setDate(yesterday.getDate() - 1);
    const actions = h('a', {href: address.to('events', {compare: yesterday.setHours(18, 0, 0, 0), op: undefined})}, 'Compare with yesterday 18:00');
    return [pageHeader('Events', {subtitle, actions}), log(data, view)];
}

function log(data, view) {
    const {address} = view;
    return [
        h('div', {class: 'tools'},
            tabs('Type', [[undefined, 'All'], ...Object.entries(FILTERS)].map(([kind, label]) => [label, address.to('events', {kind}), address.get('kind') === kind])),
            searchBox(view, 'words', 'Search events')),
        view.part(data.log, ({entries, omitted}) => [
            entries.length ? [] : empty('No matching events in this time range.'),
            [...Map.groupBy(entries.toReversed(), ({at}) => day(at))].map(([date, ofDay]) => card(`${date}, ${timeZone(ofDay[0].at)}`, {key: date},
                h('div', {class: 'log'}, ofDay.map((entry) => row(entry, data, view))))),
            omitted ? h('p', {}, h('a', {href: address.to('events', {until: before(entries[0].at, entries.at(-1).at), since: address.time.since, span: undefined})},
                `Show ${several(omitted, 'older event')}`)) : [],
        ]),
    ];
}

function comparison(data, view) {
    const {address} = view;
    const time = comparedTime(address);
    const subject = subjectOf(address);
    const choose = (event) => {
        event.preventDefault();
        const at = new Date(event.target.elements.moment.value).getTime();
        if (at > 0 && at <= present()) location.hash = address.to('events', {compare: at}); else view.say('Choose a time in the past.', 'warning');
    };
    const cleared = (parameters) => Object.fromEntries(parameters.map((parameter) => [parameter, undefined]));
    const eventsSince = (changes) => address.to('events', {...cleared(['compare', 'kind', 'words', 'until', 'span']), since: time, ...changes});
    const causes = (change) => eventsSince({
        ...cleared(SUBJECTS),
        ...change.setting ? {words: change.setting} : change.table ? {table: change.table} : change.kind === 'node' ? {node: change.nodes[0]} : {group: change.groups[0]},
    });
    const columns = [
        ['Name', (change) => h('a', {href: causes(change), title: 'Related events'}, h('bdi', {}, change.what))],
        ['Before', (change) => change.then || '-'],
        ['Now', (change) => [h('strong', {}, change.now || '-'), change.setting ? [' ', revertSetting(view, change.setting, change.then)] : []]],
        ['Changed', (change) => moment(change.at)],
    ];
    return [
        h('form', {class: 'tools', onsubmit: choose},
            h('label', {class: 'inline'}, 'Compare with', h('input', {type: 'datetime-local', name: 'moment', required: true, value: field(time)})),
            h('button', {}, 'Compare'), h('a', {href: eventsSince()}, 'All events since then')),
        view.part(data.comparison, ({since, limit, differences, omitted}) => [
            limit ? h('p', {class: 'warning'}, `The event log does not go back that far: ${limit}. Comparing with ${moment(since)} instead.`) : [],
            differences.length ? [] : empty(`No changes since ${moment(since)}.`),
            [...Map.groupBy(differences, ({kind}) => kind)].map(([kind, changes]) => card(DIFFERENCES[kind], {key: kind},
                h('div', {class: 'differences'}, table(columns, changes, {key: ({what}) => what, caption: DIFFERENCES[kind]})))),
            omitted ? h('p', {}, `${omitted} more not shown. Use kvctl to list all.`) : [],
        ]),
        h('code', {class: 'line'}, `TZ=${quoted(Intl.DateTimeFormat().resolvedOptions().timeZone)} `
            + kvctl(['cluster', 'events', ...subject ? [subject, address.get(subject)] : []], ['--compare', `${day(time)} ${clock(time)}`])),
    ];
}

/** @param {{kind: string}} entry */
export const kindBadge = ({kind}) => h('span', {class: 'kind'}, kind in BADGES ? badge(...BADGES[kind]) : badge(kind));

/**
 * @param {Entry} entry
 * @param {string} type
 * @returns {Object|undefined} The fields of its first event of that type.
 */
const fieldsOf = (entry, type) => entry.events?.find((event) => event.type === type)?.fields;

function row(entry, data, view) {
    const {address} = view;
    const request = entry.command;
    // An alert's name is followed by its labels.
    const code = fieldsOf(entry, 'finding')?.code ?? fieldsOf(entry, 'alert')?.name.match(/^\w+/)?.[0];
    // An alert's labels may name an instance that is not a node of this cluster.
    const subjects = entry.subjects?.filter((subject) => subject.kind !== 'node' || entry.nodes.includes(subject.name));
    return h('details', {'data-key': `${entry.at} ${entry.kind} ${entry.operation ?? request?.number ?? entry.text}`},
        h('summary', {}, h('time', {}, clock(entry.at)), kindBadge(entry), h('span', {class: 'text'}, request ? command(entry) : entry.text)),
        h('div', {class: 'more'},
            entry.until ? h('p', {}, `Duration: ${duration(entry.until - entry.at)}`) : [],
            request ? h('p', {}, `Request from ${request.address}: `, h('code', {}, request.arguments), request.text ? `; ${request.text}` : '') : [],
            h('p', {class: 'ways'},
                code ? h('span', {}, 'Runbook ', runbook({code, subjects})) : [],
                entry.operation ? operationLink(address, entry.operation) : [],
                entry.table ? h('a', {href: address.story({table: entry.table})}, 'Events of table ', name(entry.table)) : [],
                entry.nodes.slice(0, 4).map((node) => h('a', {href: address.story({node})}, 'Events of ', name(node))),
                entry.groups.slice(0, 4).map((group) => h('a', {href: address.story({group})}, `Events of group ${group}`)),
                h('a', {href: address.around('metrics', entry.at, 300, UNSELECTED)}, 'Metrics'),
                h('a', {href: address.around('heat', entry.at, 1_800, {...UNSELECTED, table: entry.table})}, 'Heat map'),
                h('a', {href: address.around('clients', entry.at, 30)}, 'Slow requests'),
                h('a', {href: address.to('events', {compare: entry.at, op: undefined})}, 'Changes since'),
                revertButton(view, data.operations?.operations?.find(({id}) => id === entry.operation) ?? {}),
                setBack(entry, view))));
}

/**
 * Who ran a command, and its effect or else its arguments.
 * @param {Entry} entry
 */
export function command({text, command: request}) {
    const author = h('strong', {}, request.proven && !request.proven.endsWith(` ${request.caller}`) ? `${request.proven} as ` : '', request.caller, ': ');
    const line = [...request.verb.split('.'), ...Object.entries(argumentsOf(request)).map(([key, value]) => `${key}=${value}`)].join(' ');
    return [author, text || (request.outcome === 'refused' ? [h('span', {class: 'warning'}, 'refused: '), `${line}: ${request.text}`] : line)];
}

/** The audit log truncates long arguments, which leaves invalid JSON. */
function argumentsOf(request) {
    try {
        return JSON.parse(request.arguments);
    } catch {
        return {};
    }
}

const revertSetting = (view, setting, value) => changeButton(view, 'Revert', {
    verb: 'config.set', given: {name: setting, value}, title: `Revert ${setting}`, text: `The previous value was ${value}.`,
    fields: [{name: 'value', label: 'Value'}],
});

/**
 * A Revert button, if the entry changed a setting.
 * @param {Entry} entry
 * @param {View} view
 */
export function setBack(entry, view) {
    const change = fieldsOf(entry, 'settingChanged');
    return change?.from && change.from !== change.to ? revertSetting(view, change.name, change.from) : [];
}

export default {title: 'Events', uses: (address) => [subjectOf(address)], isHistory: true, isNow: comparedTime, every: 10_000, ask, view: render};
