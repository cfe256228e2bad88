// The Heat map page: load by key range (rows) and time (columns), with the controller's decisions marked.

import {call} from './api.js';
import {offer, revertButton, splitChange} from './change.js';
import {card, dataTable, empty, pageHeader, tabs} from './components.js';
import {h, name} from './dom.js';
import {isDark} from './theme.js';
import {bytes, clock, count, moment, percent, several} from './words.js';

const MEASURES = {time: 'Processing time', requests: 'Requests', reads: 'Reads', writes: 'Writes', bytes: 'Bytes', slow: 'Slow requests'};
const ROWS = 40;
const COLUMNS = 240;
/** The color scale is logarithmic, and spans this many doublings. */
const DOUBLINGS = 9;
/** From lowest to highest load. In both themes, high load contrasts most with the page. */
const RAMPS = {
    light: [[255, 247, 214], [253, 207, 120], [244, 137, 62], [203, 54, 52], [92, 14, 56]],
    dark: [[36, 28, 66], [104, 32, 108], [188, 55, 84], [244, 136, 50], [252, 238, 160]],
};

const measureOf = (address) => MEASURES[address.get('by')] ? address.get('by') : 'time';

/** Load is recorded by node or by client; only slow requests can be filtered by both. */
const takesNode = (address) => address.get('client') === undefined || measureOf(address) === 'slow';

function ask({address}) {
    const {since, until, isFixed} = address.time;
    const request = (start) => call('heat', {since: start, until, table: address.get('table'), node: takesNode(address) ? address.get('node') : undefined,
        name: address.get('client'), by: measureOf(address), limit: ROWS, columns: COLUMNS});
    const heat = request(since).then((response) => {
        // A relative range that is mostly empty starts with the data instead, at a finer resolution.
        const first = response.columns.findIndex((column) => column.seconds);
        return !isFixed && first > response.columns.length / 2 ? request(response.columns[first].at) : response;
    });
    // Sent afterwards, so that they do not delay the map.
    const later = (verb, given) => heat.catch(() => {}).then(() => call(verb, given));
    return {heat, top: later('top', {limit: 200}), nodes: later('nodes')};
}

/** Formats an amount per second: time as a share of one node, slow requests as a count per column. */
function rate({measure, heat}, amount) {
    if (measure === 'slow') return amount ? `at least ${several(Math.round(amount * heat.stepSeconds), 'slow request')}` : 'none recorded';
    if (measure === 'bytes') return `${bytes(amount)}/s`;
    if (measure !== 'time') return `${count(amount)} ${measure}/s`;
    return `${amount < 1_000 ? `${count(amount)} µs/s` : percent(amount / 10_000)} of a node's time`;
}

/** The label of the row without a table. */
const restOf = (heat) => heat.node || heat.client || heat.by === 'slow' ? '(other)' : '(small tables)';

/** A dropped table's name may have been reused. */
const tableOf = (row, heat) => row.table === null ? restOf(heat) : row.table + (row.dropped ? ' (dropped)' : '');

function nodeChoice(data, address) {
    const chosen = address.get('node');
    const names = new Set([...data.nodes?.nodes?.map((node) => node.name) ?? [], ...chosen ? [chosen] : []]);
    return h('select', {'aria-label': 'Node', value: chosen ?? '', onchange: (event) => { location.hash = address.to('heat', {node: event.target.value}); }},
        h('option', {value: '', 'data-key': ' '}, 'All nodes'), [...names].map((node) => h('option', {value: node, 'data-key': node}, node)));
}

const show = (data, view) => {
    const {address, own} = view;
    const measure = measureOf(address);
    const client = address.get('client');
    return [
        pageHeader('Heat map', {subtitle: ['Load by key range and time', client === undefined ? [] : [' for client ', name(client)],
            '. Load is measured per shard, so a table with one shard is one row.']}),
        h('div', {class: 'tools'},
            tabs('Measure', Object.entries(MEASURES).map(([by, label]) => [label, address.to('heat', {by}), by === measure])),
            takesNode(address) ? nodeChoice(data, address) : []),
        view.part(data.heat, (heat) => {
            const notes = heat.notes.length ? h('p', {class: 'about'}, heat.notes.join(' ')) : [];
            if (!heat.rows.length) {
                return [notes, empty(`No ${measure === 'slow' ? 'slow requests are' : 'load is'} recorded for this time range.`)];
            }
            const map = {heat, measure, view, most: mostOf(heat)};
            const cell = own.cell && own.cell.row < heat.rows.length && own.cell.column < heat.columns.length ? own.cell : undefined;
            return [
                notes,
                h('section', {class: 'card heatmap', 'data-key': 'map'},
                    h('div', {class: 'axis'}, [0, 1 / 3, 2 / 3, 1].map((share) => h('span', {}, moment(heat.columns[0].at + share * heat.columns.length * heat.stepSeconds * 1_000, heat.columns.length < 10)))),
                    h('ol', {class: 'rows', 'aria-hidden': 'true'}, heat.rows.map((row, place) => h('li', {},
                        place && tableOf(heat.rows[place - 1], heat) === tableOf(row, heat) ? [] : h('strong', {}, name(tableOf(row, heat))),
                        h('span', {}, name(row.start || (row.end === null ? '(all keys)' : '(first)')))))),
                    canvas(map, cell),
                    h('p', {class: 'legend'},
                        h('span', {}, '0 ', h('i', {class: 'ramp'}), ` ${rate(map, map.most)} (log scale)`),
                        h('span', {}, h('i', {class: 'no-data'}), ' No data'), h('span', {}, h('i', {class: 'decision'}), ' Controller decision'))),
                h('section', {class: cell ? 'card chosen' : 'card', 'aria-live': 'polite', 'data-key': 'cell'}, cell ? details(map, cell, data.top) : h('p', {class: 'muted'}, 'Select a cell to see its key range, load and actions.')),
                decisions(map),
            ];
        }),
    ];
};

const mostOf = (heat) => Math.max(1e-9, ...heat.rows.flatMap((row) => row.amounts.map((amount, place) =>
    heat.columns[place].seconds ? amount / heat.columns[place].seconds : 0)));

// Drawing

/** Few enough for the browser to cache the parsed colors. */
const SHADES = 72;

const shadesOf = (ramp) => Array.from({length: SHADES + 1}, (_, shade) => {
    const place = shade / SHADES * (ramp.length - 1);
    const [from, to] = [ramp[Math.floor(place)], ramp[Math.ceil(place)]];
    return `rgb(${from.map((part, index) => Math.round(part + (to[index] - part) * (place % 1))).join(' ')})`;
});

const colour = (share, shades) => shades[Math.round(Math.max(0, Math.min(1, 1 + Math.log2(share) / DOUBLINGS)) * SHADES)];

function canvas(map, cell) {
    const {heat, view} = map;
    const {own} = view;
    const at = (event) => {
        const box = event.currentTarget.getBoundingClientRect();
        const inside = (part, size) => Math.max(0, Math.min(size - 1, Math.floor(part * size)));
        return {column: inside((event.clientX - box.left) / box.width, heat.columns.length),
            row: inside((event.clientY - box.top) / box.height, heat.rows.length)};
    };
    const choose = (next) => {
        own.cell = next;
        view.redraw();
    };
    const steps = {ArrowLeft: [0, -1], ArrowRight: [0, 1], ArrowUp: [-1, 0], ArrowDown: [1, 0]};
    const element = h('canvas', {
        tabindex: 0, role: 'application', 'aria-label': 'Load by key range and time. Use the arrow keys to select a cell.',
        style: {'--rows': heat.rows.length},
        onclick: (event) => choose(at(event)),
        onpointermove: (event) => {
            const {row, column} = at(event);
            event.currentTarget.title = `${tableOf(heat.rows[row], heat)} from ${heat.rows[row].start || 'the first key'}, `
                + `${moment(heat.columns[column].at, false)}: ${amountAt(map, row, column)}`;
        },
        onkeydown: (event) => {
            const step = steps[event.key];
            if (!step) return;
            event.preventDefault();
            const from = own.cell ?? {row: 0, column: heat.columns.length};
            choose({row: Math.max(0, Math.min(heat.rows.length - 1, from.row + step[0])),
                column: Math.max(0, Math.min(heat.columns.length - 1, from.column + step[1]))});
        },
    });
    element.draw = (target) => paint(target, map, cell);
    return element;
}

function paint(target, {heat, most}, cell) {
    const scale = devicePixelRatio;
    const [width, height] = [target.clientWidth * scale, target.clientHeight * scale].map(Math.round);
    if (target.width !== width) target.width = width;
    if (target.height !== height) target.height = height;
    const context = target.getContext('2d');
    const styles = getComputedStyle(target);
    const shades = shadesOf(RAMPS[isDark() ? 'dark' : 'light']);
    const x = (column) => Math.round(column / heat.columns.length * width);
    const y = (row) => Math.round(row / heat.rows.length * height);
    context.clearRect(0, 0, width, height);
    heat.columns.forEach((column, place) => {
        if (!column.seconds) {
            context.fillStyle = styles.getPropertyValue('--line');
            return context.fillRect(x(place), 0, x(place + 1) - x(place), height);
        }
        heat.rows.forEach((row, line) => {
            if (!row.amounts[place]) return;
            context.fillStyle = colour(row.amounts[place] / column.seconds / most, shades);
            context.fillRect(x(place), y(line), x(place + 1) - x(place), y(line + 1) - y(line));
        });
    });
    // Separators between tables.
    context.fillStyle = styles.getPropertyValue('--card');
    heat.rows.forEach((row, line) => {
        if (line && tableOf(heat.rows[line - 1], heat) !== tableOf(row, heat)) context.fillRect(0, y(line) - scale, width, 2 * scale);
    });
    context.fillStyle = styles.getPropertyValue('--accent');
    for (const mark of heat.marks) {
        const line = mark.row ?? 0;
        const end = mark.row === null ? heat.rows.length : mark.row + 1;
        context.globalAlpha = mark.row === null ? 0.35 : 1;
        context.fillRect(x(mark.column), y(line), Math.max(2, 2 * scale), y(end) - y(line));
    }
    context.globalAlpha = 1;
    if (!cell) return;
    context.strokeStyle = styles.getPropertyValue('--ink');
    context.lineWidth = 2 * scale;
    context.strokeRect(x(cell.column) - scale, y(cell.row) - scale, x(cell.column + 1) - x(cell.column) + 2 * scale, y(cell.row + 1) - y(cell.row) + 2 * scale);
}

// The selected cell

function amountAt(map, row, column) {
    const {heat} = map;
    const {seconds} = heat.columns[column];
    return seconds ? rate(map, heat.rows[row].amounts[column] / seconds) : 'no data';
}

/** Makes displayed keys comparable: unprintable bytes appear as `\xNN`, and virtual ranges as `hash:N`. */
const order = (key) => key.startsWith('hash:') ? String.fromCharCode(Number(key.slice(5)))
    : key.replace(/\\x([0-9a-fA-F]{2})/g, (_, digits) => String.fromCharCode(parseInt(digits, 16)));

const isWithin = (row, shard) => shard.table === row.table && (shard.end === null || order(shard.end) > order(row.start))
    && (row.end === null || order(shard.start) < order(row.end));

function details(map, cell, top) {
    const {heat, view} = map;
    const {address} = view;
    const [row, column] = [heat.rows[cell.row], heat.columns[cell.column]];
    const end = column.at + heat.stepSeconds * 1_000;
    const shard = row.dropped ? undefined : top?.shards?.find((one) => isWithin(row, one));
    const during = {since: column.at, until: end, span: undefined, table: row.table ?? undefined};
    return [
        h('h2', {}, name(tableOf(row, heat)), ': ', name(row.start || '(first)'), ' to ', name(row.end ?? '(last)')),
        h('p', {}, `${moment(column.at)} to ${clock(end)}: `, h('strong', {}, amountAt(map, cell.row, cell.column))),
        shard ? h('p', {}, `Busiest now: shard ${shard.id} in group ${shard.group}, with ${count(shard.reads + shard.writes)} requests/s. `, pattern(shard)) : [],
        h('p', {class: 'ways'},
            row.table && row.table !== address.get('table') ? h('a', {href: address.to('heat', {table: row.table})}, 'Filter by this table') : [],
            heat.stepSeconds > 60 ? h('a', {href: address.around('heat', column.at, heat.stepSeconds * 10)}, 'Zoom in') : [],
            h('a', {href: address.to('clients', during)}, 'Slow requests'),
            h('a', {href: address.story(during)}, 'Events'),
            h('a', {href: address.to('clients', {table: row.table ?? undefined})}, 'Top clients'),
            row.table && !row.dropped ? h('button', {type: 'button', class: 'plain', onclick: () => offerSplit(row, shard, view)},
                shard?.median ? 'Plan a split here' : 'Plan a split') : []),
    ];
}

/** Offers to split the row's busiest shard, or else its largest. */
async function offerSplit(row, busiest, view) {
    let shard = busiest;
    try {
        shard ??= (await call('shards', {table: row.table})).shards.filter((one) => isWithin(row, one)).sort((one, other) => other.bytes - one.bytes)[0];
    } catch (error) {
        return view.say(error.message, 'warning');
    }
    offer(view, splitChange({table: row.table, ...shard?.median ? {at: shard.median} : {shard: shard?.id}}));
}

/** Says whether a split would help. */
function pattern(shard) {
    if (shard.hottestPercent >= 50) {
        return [`One key takes ${shard.hottestPercent} % of the requests: `, name(shard.hottest), '. A split cannot spread a single key.'];
    }
    return shard.median ? ['A split at ', name(shard.median), ' would halve the load.'] : '';
}

const decisions = ({heat, view}) => heat.marks.length ? card('Controller decisions', {key: 'decisions'}, dataTable(view, [
    {title: 'Time', cell: ({at, operation}) => h('a', {href: operation ? view.address.to('operations', {op: operation}) : view.address.around('events', at, 60)}, moment(at))},
    {title: 'Decision', cell: ({text}) => h('div', {class: 'described'}, text)},
    {title: 'Actions', cell: ({operation, undo}) => revertButton(view, {id: operation, undo}), numeric: true},
], heat.marks.toReversed(), {caption: 'Decisions', key: ({at, text}) => `${at} ${text}`, pageSize: 10})) : [];

export default {title: 'Heat map', uses: (address) => ['table', ...takesNode(address) ? ['node'] : [], 'client'], isHistory: true, every: 30_000, ask, view: show};
