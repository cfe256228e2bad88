// The What if page: simulates a scenario by running the controller's rules on a copy of the cluster.

import {askOnce, call, Failure} from './api.js';
import {changeButton} from './change.js';
import {card, dataTable, empty, pageHeader, tile, tiles} from './components.js';
import {h, name} from './dom.js';
import {kindBadge} from './events.js';
import {brief, bytes, capitalize, commandLine, count, duration, list, moment, percent, quoted, several} from './words.js';

/** The URL parameters that hold the scenario, named after kvctl's flags. */
const FIELDS = ['lose', 'for', 'fill', 'add', 'load', 'data', 'set', 'days'];

const wrong = (message) => new Failure({code: 'invalidRequest', message});

const words = (text) => (text ?? '').split(/[\s,]+/).filter(Boolean);

/** Table names may contain commas and spaces. */
const factors = (text) => (text ?? '').split(/(?<=\d[x%])[\s,]+/).map((word) => word.trim()).filter(Boolean);

/** Parses factors for all tables (`2x`) or for one (`orders=+30%`). */
function changesOf(text, what) {
    return factors(text).map((word) => {
        const [, name, sign, number, unit] = /^(?:(.+)=)?([+-]?)(\d+(?:\.\d+)?)(x|%)$/.exec(word) ?? [];
        if (!number || (unit === '%') !== Boolean(sign)) throw wrong(`${what} must be a factor such as 2x, 0.5x, +30% or orders=3x, not ${word}`);
        const value = Number(number);
        return {...name ? {table: name} : {}, percent: Math.max(0, Math.round(unit === 'x' ? value * 100 : sign === '-' ? 100 - value : 100 + value))};
    });
}

function questionOf(address) {
    const [minutes, days, added] = ['for', 'days', 'add'].map((field) => {
        const text = address.get(field) ?? '';
        if (!/^\d{0,7}$/.test(text)) throw wrong(`${field} must be a whole number, not ${text}`);
        return Number(text);
    });
    return {
        lose: words(address.get('lose')), fill: words(address.get('fill')),
        question: {
            nodes: [], controllers: [], full: [], added,
            load: changesOf(address.get('load'), 'load'), data: changesOf(address.get('data'), 'data size'),
            settings: words(address.get('set')).map((word) => {
                const place = word.indexOf('=');
                if (place < 1) throw wrong(`a setting must be NAME=VALUE, not ${word}`);
                return {name: word.slice(0, place), value: word.slice(place + 1)};
            }),
            ...minutes ? {away: minutes * 60} : {}, ...days ? {seconds: days * 86_400} : {},
        },
    };
}

const isAsked = (address) => FIELDS.some((field) => address.get(field));

function line(address) {
    const flags = {lose: 'lose', for: 'for', fill: 'fill', add: 'add', load: 'load', data: 'data', set: 'set', days: 'until'};
    const values = FIELDS.filter((field) => address.get(field)).flatMap((field) => {
        const text = address.get(field);
        if (field === 'for') return [`--for ${quoted(`${text}m`)}`];
        if (field === 'days') return [`--until ${quoted(`${text}d`)}`];
        return (['lose', 'fill'].includes(field) ? [words(text).join(',')] : field === 'set' ? words(text) : factors(text)).map((word) => `--${flags[field]} ${quoted(word)}`);
    });
    return ['kvctl cluster whatif', ...values].join(' ');
}

/** A simulation can take a minute, so it is not repeated automatically. */
const forecastOnce = askOnce();
/** Counts clicks on Simulate, each of which starts a new run. */
let asks = 0;
/** Lets the controller cancel this page's previous simulation. */
const [PAGE] = crypto.getRandomValues(new Uint32Array(1));

function ask({address}) {
    const names = {nodes: call('nodes'), controllers: call('controller.list')};
    if (!isAsked(address)) return names;
    const key = JSON.stringify([asks, FIELDS.map((field) => address.get(field))]);
    return {...names, forecast: forecastOnce(key, async () => call('forecast', {...questionOf(address), page: PAGE}))};
}

const show = (data, view) => {
    const {address} = view;
    const send = (event) => {
        event.preventDefault();
        const fields = event.target.elements;
        const changes = Object.fromEntries(FIELDS.map((field) => [field, fields[field].value.trim() || undefined]));
        asks += 1;
        delete data.forecast;
        view.redraw();
        const there = address.to('whatif', changes);
        if (there === location.hash) view.reload(); else location.hash = there;
    };
    const names = [...new Set([...data.nodes?.nodes?.flatMap((node) => [node.name, node.zone && `zone:${node.zone}`]) ?? [],
        ...data.controllers?.controllers?.map((one) => one.name) ?? []])].filter(Boolean);
    const field = (id, label, hint, more = {}) => h('label', {}, label, h('input', {name: id, placeholder: hint, value: address.get(id) ?? '', autocomplete: 'off', ...more}));
    /** @type {[string, Object][]} */
    const examples = [['The node with the most leaders fails', {lose: data.nodes?.nodes?.toSorted((one, other) => other.leaders - one.leaders)[0]?.name}],
        ['Load doubles', {load: '2x'}], ['Two nodes are added', {add: 2}], ['Data doubles in 90 days', {data: '2x', days: 90}]];
    const clear = Object.fromEntries(FIELDS.map((one) => [one, undefined]));
    return [
        pageHeader('What if', {subtitle: 'Simulate failures and growth'}),
        h('form', {class: 'card question', onsubmit: send},
            h('datalist', {id: 'names'}, names.map((value) => h('option', {value}))),
            field('lose', 'Failed nodes or zones', 'node-3, zone:a', {list: 'names'}),
            field('for', 'Failure duration (minutes)', 'Permanent', {type: 'number', min: 1}),
            field('fill', 'Nodes with full disks', 'node-2', {list: 'names'}),
            field('add', 'Added nodes', '0', {type: 'number', min: 0, max: 100}),
            field('load', 'Request rate', '2x, orders=+30%'),
            field('data', 'Data size', '2x, orders=3x'),
            field('set', 'Settings', 'split.rate=500'),
            field('days', 'Period (days)', 'Immediate', {type: 'number', min: 1, max: 1_825}),
            h('p', {class: 'answers'}, h('button', {}, 'Simulate'), h('span', {class: 'muted'}, 'A simulation does not change the cluster.'))),
        isAsked(address) ? [
            h('p', {}, h('code', {class: 'line'}, line(address))),
            data.forecast ? view.part(data.forecast, (forecast) => result(forecast, data.nodes?.nodes ?? [], view)) : h('p', {class: 'waiting', role: 'status'}, 'Simulating. This can take up to a minute…'),
        ] : h('p', {class: 'ways'}, 'Examples: ', examples.map(([text, changes]) => h('a', {class: 'example', href: address.to('whatif', {...clear, ...changes})}, text))),
    ];
};

// The result

const groupsOf = (groups) => `${groups.length === 1 ? 'group' : 'groups'} ${list(groups, 8)}`;

/**
 * @param {Object} forecast The response of the `forecast` call.
 * @param {{name: string, replicas: number}[]} currentNodes
 * @param {View} view
 */
function result(forecast, currentNodes, view) {
    const {outages, dangers, events, advice, omitted} = forecast;
    const notes = [forecast.lack && `after one more failure, ${brief(forecast.lack)}`, forecast.limit, ...forecast.notes].filter(Boolean);
    const section = (title, columns, rows) => rows.length ? card(title, {key: title}, dataTable(view, columns, rows, {caption: title, pageSize: 10})) : [];
    return [
        summary(forecast, currentNodes),
        notes.length ? card('Notes', {key: 'notes'}, h('ul', {}, notes.map((note) => h('li', {}, note)))) : [],
        section('Outages', [
            {title: 'Unavailable', cell: ({groups}) => groupsOf(groups)},
            {title: 'Tables', cell: ({tables}) => list(tables) || '-'},
            {title: 'Duration', cell: ({lasts}) => lasts === undefined ? 'No recovery' : duration(lasts), numeric: true},
        ], outages),
        section('Recommended actions', [
            {title: 'Command', cell: (step) => h('div', {class: 'described'}, h('code', {}, commandLine(step.verb, argumentsOf(step))), h('small', {}, step.reason))},
            {title: 'Actions', cell: (step) => changeButton(view, 'Review plan', {verb: step.verb, given: argumentsOf(step)}), numeric: true},
        ], advice),
        section('Nodes before and after', nodeColumns(), forecast.nodes),
        section('Remaining risks', [
            {title: 'Further failure', cell: ({zone, nodes}) => zone ? `Zone ${zone}` : nodes.join(' and ')},
            {title: 'Would become unavailable', cell: ({groups}) => groupsOf(groups)},
        ], dangers),
        card('Simulated events', {key: 'events'}, omitted ? h('p', {class: 'muted'}, `${several(omitted, 'earlier event')} not shown.`) : [],
            events.length ? h('div', {class: 'log'}, events.map((event) => h('p', {class: 'event'},
                h('time', {}, moment(event.at)), kindBadge(event), h('span', {class: 'text'}, event.text)))) : empty('The controller would take no action.')),
    ];
}

/** The call arguments of a recommended step. Only a split takes the table. */
const argumentsOf = (step) => ({...step, verb: undefined, reason: undefined, table: step.verb === 'split' ? step.table : undefined});

function summary({course, outages, nodes, dangers, question, copiedBytes, madeAt, until}, currentNodes) {
    const isDown = outages.some(({lasts}) => lasts === undefined);
    const isShort = course.wholeAfter === undefined && course.left > 0 && nodes.some((node) => !node.after);
    // A forecast does not report on nodes that were already down.
    const hasDeadReplicas = currentNodes.some((node) => node.replicas && !nodes.some((simulated) => simulated.name === node.name));
    const isFragile = dangers.some((danger) => !danger.zone && danger.nodes.length === 1);
    const longest = Math.max(0, ...outages.map(({lasts}) => lasts ?? 0));
    const hint = question.seconds ? '' : '. If repair.after is longer, set a period.';
    return tiles(
        isDown ? tile('Clients', 'Outage', {tone: 'bad', detail: 'No recovery'})
            : outages.length ? tile('Clients', 'Interrupted', {tone: 'warn', detail: `For up to ${duration(longest)}`}) : tile('Clients', 'No outage', {tone: 'good'}),
        isShort ? tile('Replicas', `${course.left} missing`, {tone: 'warn', detail: `Not replaced in the simulated period${hint}`})
            : isDown ? tile('Replicas', 'Incomplete', {tone: 'warn'})
            : hasDeadReplicas ? tile('Replicas', undefined, {detail: 'Some nodes are already down'})
            : tile('Replicas', 'Complete', {tone: 'good', detail: course.wholeAfter !== undefined && `Fully replicated after ${duration(course.wholeAfter)}`}),
        tile('One more node failure', isFragile ? 'Outage' : isDown ? 'No worse' : 'Tolerated', {tone: isFragile ? 'warn' : isDown ? undefined : 'good'}),
        tile('Data copied', bytes(copiedBytes ?? 0)), tile('Simulated period', duration(until - madeAt)));
}

function nodeColumns() {
    const change = (title, format) => ({title, numeric: true, cell: (node) => {
        const [before, after] = [node.before, node.after].map((figures) => figures ? format(figures) : '-');
        return before === after ? before : `${before} → ${after}`;
    }});
    return [
        {title: 'Node', cell: (node) => name(node.name), sort: (node) => node.name},
        {title: 'State', cell: ({state}) => state === 'ill' ? 'Slow' : capitalize(state), sort: ({state}) => state},
        change('Replicas', ({replicas}) => replicas),
        change('Leaders', ({leaders}) => leaders),
        change('Requests/s', ({operations}) => count(operations)),
        change('Size', (figures) => bytes(figures.bytes)),
        change('Disk used', ({freeBytes, totalBytes}) => totalBytes ? percent(Math.round((1 - freeBytes / totalBytes) * 100)) : '-'),
    ];
}

export default {title: 'What if', uses: () => [], isAlwaysNow: true, every: 0, patient: ['forecast'], ask, view: show};
