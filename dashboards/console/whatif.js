// What would happen: the controller's own rules decide about a copy of the cluster, in fast time.

import {askOnce, call, Failure} from './api.js';
import {changeButton} from './change.js';
import {h, name, table} from './dom.js';
import {next} from './now.js';
import {brief, bytes, clock, commandLine, count, day, duration, list, percent, quoted} from './words.js';

/// The question stands in the address, in the words of kvctl.
const FIELDS = ['lose', 'for', 'fill', 'add', 'load', 'data', 'set', 'days'];

const wrong = (message) => new Failure({code: 'invalidRequest', message});

const words = (text) => (text ?? '').split(/[\s,]+/).filter(Boolean);

/// Names of tables may have commas and spaces.
const factors = (text) => (text ?? '').split(/(?<=\d[x%])[\s,]+/).map((word) => word.trim()).filter(Boolean);

/// `2x`, `orders=+30%`: of one table or of all.
function changesOf(text, what) {
    return factors(text).map((word) => {
        const [, name, sign, number, unit] = /^(?:(.+)=)?([+-]?)(\d+(?:\.\d+)?)(x|%)$/.exec(word) ?? [];
        if (!number || (unit === '%') !== Boolean(sign)) throw wrong(`${what} is 2x, 0.5x, +30% or orders=3x, not ${word}`);
        const value = Number(number);
        return {...name ? {table: name} : {}, percent: Math.max(0, Math.round(unit === 'x' ? value * 100 : sign === '-' ? 100 - value : 100 + value))};
    });
}

function questionOf(address) {
    const [minutes, days, added] = ['for', 'days', 'add'].map((field) => {
        const text = address.get(field) ?? '';
        if (!/^\d{0,7}$/.test(text)) throw wrong(`${field} is a whole number, not ${text}`);
        return Number(text);
    });
    return {
        lose: words(address.get('lose')), fill: words(address.get('fill')),
        question: {
            nodes: [], controllers: [], full: [], added,
            load: changesOf(address.get('load'), 'load'), data: changesOf(address.get('data'), 'records'),
            settings: words(address.get('set')).map((word) => {
                const place = word.indexOf('=');
                if (place < 1) throw wrong(`a setting is NAME=VALUE, not ${word}`);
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
    return ['kvctl whatif', ...values].join(' ');
}

/// The same question is not asked again by itself: an answer may take a minute.
const forecastOnce = askOnce();
/// How often somebody has asked by the button.
let asks = 0;
/// By this the controller knows which forecast nobody waits for any more.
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
    const examples = [['the busiest node died', {lose: data.nodes?.nodes?.toSorted((one, other) => other.leaders - one.leaders)[0]?.name}],
        ['twice the load', {load: '2x'}], ['two nodes more', {add: 2}], ['records doubled in 90 days', {data: '2x', days: 90}]];
    const clear = Object.fromEntries(FIELDS.map((one) => [one, undefined]));
    return [
        h('h1', {}, 'What would happen if'),
        h('form', {class: 'card question', onsubmit: send},
            h('datalist', {id: 'names'}, names.map((value) => h('option', {value}))),
            field('lose', 'these died', 'node-3, zone:a', {list: 'names'}),
            field('for', 'for so many minutes', 'for good', {type: 'number', min: 1}),
            field('fill', 'these disks filled up', 'node-2', {list: 'names'}),
            field('add', 'so many nodes joined', '0', {type: 'number', min: 0, max: 100}),
            field('load', 'requests became', '2x, orders=+30%'),
            field('data', 'records became', '2x, orders=3x'),
            field('set', 'settings were', 'split.rate=500'),
            field('days', 'within so many days', 'at once', {type: 'number', min: 1, max: 1_825}),
            h('p', {class: 'answers'}, h('button', {}, 'Ask'), h('span', {}, 'Nothing changes in the cluster.'))),
        isAsked(address) ? [
            h('p', {}, h('code', {class: 'line'}, line(address))),
            data.forecast ? view.part(data.forecast, (forecast) => answer(forecast, view)) : h('p', {class: 'waiting', role: 'status'}, 'The rules decide. That takes up to a minute …'),
        ] : h('p', {class: 'ways'}, 'For example: ', examples.map(([text, changes]) => h('a', {href: address.to('whatif', {...clear, ...changes})}, text))),
    ];
};

// The answer

const groupsOf = (groups) => `${groups.length === 1 ? 'group' : 'groups'} ${list(groups, 8)}`;

function outage(one) {
    const what = groupsOf(one.groups) + (one.tables.length ? ` (${list(one.tables)})` : '');
    return one.lasts === undefined ? `outage of ${what} with no recovery` : `outage of ${what} for ${duration(one.lasts)}`;
}

function answer(forecast, view) {
    const {course, outages, nodes, events, advice} = forecast;
    const copied = forecast.copiedBytes ? `; ${bytes(forecast.copiedBytes)} are copied` : '';
    const isLost = course.left > 0 && nodes.some((node) => !node.after);
    const data = course.wholeAfter !== undefined ? `fully replicated after ${duration(course.wholeAfter)}` : !isLost ? 'fully replicated'
        : `${course.left} lost replicas are not replaced in the simulated period${forecast.question.seconds ? '' : '; if repair.after is longer, give a number of days'}`;
    const change = (paint) => (node) => {
        const [before, after] = [node.before, node.after].map((figures) => figures ? paint(figures) : '-');
        return before === after ? before : `${before} → ${after}`;
    };
    const fact = (title, text) => h('div', {class: 'fact'}, h('h2', {}, title), h('p', {}, text));
    return [
        h('section', {class: 'card facts', 'data-key': 'answer'},
            fact('Clients', outages.length ? list(outages.map(outage), 5) : 'notice nothing'),
            fact('Data', data + copied),
            fact('Next', next(forecast) + (forecast.lack ? `. ${brief(forecast.lack)}` : '')),
            fact('Watched', duration(forecast.until - forecast.madeAt) + (forecast.limit ? `: ${forecast.limit}` : '')),
            forecast.notes.map((note) => h('p', {}, note))),
        advice.length ? h('section', {class: 'card', 'data-key': 'advice'}, h('h2', {}, 'Can be done now'), h('ul', {class: 'plain'}, advice.map((one) => {
            const {verb, reason, table, ...given} = one;
            if (verb === 'split') given.table = table;
            return h('li', {}, h('code', {}, commandLine(verb, given)), ` ${reason} `, changeButton(view, 'See the plan', {verb, given, title: 'What can be done about it'}, ''));
        }))) : [],
        h('section', {class: 'card', 'data-key': 'nodes'}, h('h2', {}, 'Nodes before and after'), table([
            ['node', (node) => name(node.name)], ['', (node) => node.state],
            ['replicas', change((one) => one.replicas), true], ['leaders', change((one) => one.leaders), true],
            ['requests/s', change((one) => count(one.operations)), true], ['size', change((one) => bytes(one.bytes)), true],
            ['disks', change((one) => one.totalBytes ? percent(Math.round((1 - one.freeBytes / one.totalBytes) * 100)) : '-'), true],
        ], nodes, {key: (node) => node.name, caption: 'Nodes before and after'})),
        h('section', {class: 'card story', 'data-key': 'events'}, h('h2', {}, 'What would be decided'),
            events.length ? events.map((event, place) => h('p', {class: 'event'}, place && day(events[place - 1].at) === day(event.at) ? '' : day(event.at) === day(forecast.madeAt) ? '' : h('strong', {}, `${day(event.at)} `),
                h('time', {}, clock(event.at)), h('span', {class: `mark ${event.kind}`}), ` ${event.text}`)) : h('p', {}, 'Nothing.')),
    ];
}

export default {title: 'What if', uses: () => [], isAlwaysNow: true, every: 0, patient: ['forecast'], ask, view: show};
