// The history on the Overview page: events on a time axis, and the request rate of one table or of up to 30 days.

import {cachedCall} from './api.js';
import {exceedsRetention, fittedRange, operationMarkers, zoom} from './charts.js';
import {card} from './components.js';
import {h} from './dom.js';
import {graph, groupNearby} from './graph.js';
import {count, duration, moment, present, several} from './words.js';

const MINUTE = 60_000;
/** In a group of events, the first of these kinds gives the color. */
const LANES = {'Commands': ['command'], 'Operations': ['operation', 'leaders'], 'Health': ['alert', 'finding', 'daemon'], 'Slow requests': ['slow']};
/** Routers count errors and slow requests in periods of this length, for a day. */
const PERIOD = 5 * MINUTE;
const MARKS_PER_LANE = 80;
const TOOLTIP_LINES = 8;

/**
 * Telemetry is short-lived and has no tables. The heat map's history has both, but is expensive to read.
 * @param {Address} address
 */
export function askLoadHistory(address) {
    const {since, until} = address.time;
    const table = address.get('table');
    if (table === undefined && !exceedsRetention(address)) return {};
    return {heat: cachedCall(MINUTE, 'heat', {since, until, table, by: 'requests', limit: 1, columns: 240})};
}

/** @type {(data: Responses, view: View) => Content} */
export const loadHistory = (data, view) => data.heat && view.part(data.heat, ({columns, rows, stepSeconds}) => {
    const {address} = view;
    const step = stepSeconds * 1_000;
    const now = data.series?.now ?? present();
    const values = columns.map((column, index) => column.seconds ? rows.reduce((sum, row) => sum + row.amounts[index], 0) / column.seconds : null);
    return graph({
        title: 'Load history', unit: `requests per second, in steps of ${duration(step)}`, format: count, minScale: 4,
        start: columns[0]?.at ?? now, step, range: fittedRange(address, columns.find((column) => column.seconds)?.at, now),
        lines: [{label: address.get('table') === undefined ? 'All tables' : 'Selected table', values, color: '--series-1'}],
        markers: operationMarkers(data.operations?.operations ?? [], address, now), onZoom: zoom(address),
    });
});

/** @type {(periods: any[], range: number[], address: Address) => Content} */
function periodLanes(periods, [since, until], address) {
    const offset = (at) => Math.max(0, Math.min(1, (at - since) / (until - since))) * 100;
    return [['slow', 'Slow per 5 min', 'slow request', 'clients'], ['errors', 'Errors per 5 min', 'error', 'events']].map(([field, label, noun, page]) => {
        const visible = periods.filter((period) => period[field] && period.at + PERIOD > since && period.at < until);
        const peak = Math.max(...visible.map((period) => period[field]));
        return lane(label, visible.map(({at, [field]: total}) => {
            const text = `${several(total, noun)} between ${moment(at, false)} and ${moment(at + PERIOD, false)}`;
            return h('a', {
                class: `period ${field}`, title: text, 'aria-label': text, href: address.between(page, at, at + PERIOD),
                style: {left: `${offset(at)}%`, width: `${offset(at + PERIOD) - offset(at)}%`, opacity: 0.4 + 0.6 * Math.log1p(total) / Math.log1p(peak)},
            });
        }));
    });
}

const lane = (label, marks) => [h('span', {class: 'legend'}, label), h('div', {class: 'marks', role: 'group', 'aria-label': label}, marks)];

/**
 * @param {Responses} data With `events`, `changes`, `slow` and `who`.
 * @param {View} view
 */
export function timeline(data, {address, part}) {
    const events = [
        ...data.changes?.entries ?? [],
        ...data.events?.entries?.filter((entry) => entry.kind !== 'command') ?? [],
        ...data.slow?.requests?.map((request) => ({at: request.at, kind: 'slow', text: `${request.command} took ${duration(request.took_ms)}`})) ?? [],
    ].sort((a, b) => a.at - b.at);
    // Within the last hour the graphs are exact, while a period can begin minutes before its first error.
    const periods = exceedsRetention(address) ? data.who?.answers?.troubles : undefined;
    const starts = [events[0]?.at, periods?.[0]?.at, data.series?.start].filter(Boolean);
    const [since, until] = fittedRange(address, Math.min(...starts), present());
    const mark = (group, kinds) => {
        const kind = kinds.find((one) => group.some((event) => event.kind === one));
        const text = group.slice(0, TOOLTIP_LINES).map((event) => `${moment(event.at)} ${event.text || event.command?.verb}`).join('\n')
            + (group.length > TOOLTIP_LINES ? '\n…' : '');
        return h('a', {
            class: `mark ${kind}`, title: text, 'aria-label': text, style: {left: `${(group[0].at - since) / (until - since) * 100}%`},
            href: address.between(kind === 'slow' ? 'clients' : 'events', group[0].at - MINUTE, group.at(-1).at + MINUTE),
        });
    };
    const eventLane = ([label, kinds]) => {
        const visible = events.filter((event) => kinds.includes(event.kind) && event.at >= since && event.at <= until);
        return lane(label, groupNearby(visible, (until - since) / MARKS_PER_LANE).map((group) => mark(group, kinds)));
    };
    return card('Timeline', {key: 'activity', actions: h('a', {href: address.to('events')}, 'View all')}, part(data.events, ({entries, omitted}) => [
        h('div', {class: 'timeline'}, Object.entries(LANES).map(eventLane), periods && periodLanes(periods, [since, until], address),
            h('div', {class: 'axis'}, [since, (since + until) / 2, until].map((at) => h('span', {}, moment(at, until - since < 10 * MINUTE))))),
        h('p', {class: 'legend'}, omitted ? `Events before ${moment(entries[0].at)} are omitted. ` : '', 'Slow requests are the latest samples only.',
            periods && ` Counts cover all tables and the last ${duration(Math.round(data.who.answers.troubleSeconds) * 1_000)}.`),
    ]));
}
