// Building blocks that pages share.

import {bar, h, name, shape, table} from './dom.js';
import {capitalize} from './words.js';

const RING = 'M10 2.5a7.5 7.5 0 1 0 0 15a7.5 7.5 0 0 0 0-15z';
/** Outlines on a 20 by 20 grid. Menu icons have the name of their route. */
const ICONS = {
    logo: 'M5 6h10M5 10h5M5 14h8',
    overview: 'M3 3h6v8H3zM12 3h5v4h-5zM3 14h6v3H3zM12 10h5v7h-5z',
    metrics: 'M3 3v14h14M6 13l3-5l3 3l5-6',
    nodes: 'M3 3h14v6H3zM3 11h14v6H3zM6 6h1M6 14h1',
    tables: 'M3 4h14v12H3zM3 8h14M3 12h14M8 8v8',
    operations: 'M3 6h13l-3-3M17 14H4l3 3M16 6l-3 3M4 14l3-3',
    events: `${RING}M10 6v4l3 2`,
    heat: 'M10 2c1 4 5 6 5 10.5a5 5 0 0 1-10 0c0-2 1-3 2-4.5l1.5 2c1-2 1.5-5 1.5-8z',
    clients: 'M10 3a3 3 0 1 0 0 6a3 3 0 0 0 0-6zM4 17c0-7 12-7 12 0z',
    backups: 'M2 4h16v4H2zM4 8v9h12V8M8 11h4',
    whatif: 'M10 17v-6L4 4v4M4 4h4M10 11l6-7v4M16 4h-4',
    settings: 'M3 5h14M3 10h14M3 15h14M7 3v4M13 8v4M8 13v4',
    theme: 'M8 3a7.2 7.2 0 1 0 9 9a7 7 0 0 1-9-9z',
    good: `${RING}M6.5 10l2.5 2.5l4.5-5`,
    warn: 'M10 3l8 14H2zM10 8v4M10 14.5v.1',
    bad: `${RING}M7 7l6 6M13 7l-6 6`,
    question: `${RING}M8 8c0-3 5-2.5 4 .5c-.5 1-2 1-2 3M10 14v.1`,
};

/** @param {string} id */
export const icon = (id) => shape('svg', {class: 'icon', viewBox: '0 0 20 20', 'aria-hidden': 'true'}, shape('path', {d: ICONS[id]}));

/**
 * @param {Content} title
 * @param {{subtitle?: Content, parent?: string[], actions?: Content}} options `parent` is the text and target of a link.
 */
export const pageHeader = (title, {subtitle, parent, actions} = {}) => h('div', {class: 'page-header'},
    h('div', {}, parent && h('a', {class: 'parent', href: parent[1]}, parent[0]), h('h1', {}, title), subtitle && h('p', {class: 'muted'}, subtitle)),
    actions && h('div', {class: 'ways'}, actions));

/**
 * @param {Content} title
 * @param {{key?: string, actions?: Content}} options
 * @param {...Content} children
 */
export const card = (title, {key, actions}, ...children) => h('section', {class: 'card', 'data-key': key},
    h('div', {class: 'card-header'}, h('h2', {}, title), actions && h('div', {class: 'ways'}, actions)), children);

/** @param {...Content} children */
export const tiles = (...children) => h('div', {class: 'tiles'}, children);

/**
 * A headline figure. Without a value it reads "Unknown" and has no color.
 * @param {string} label
 * @param {Content} value
 * @param {{detail?: Content, tone?: Tone, href?: string, share?: number}} options `share` adds a bar, from 0 to 1.
 */
export function tile(label, value, {detail, tone, href, share} = {}) {
    const isKnown = value !== undefined && value !== null;
    return h(href ? 'a' : 'div', {class: 'tile', href, 'data-tile': label},
        h('span', {class: 'label'}, label),
        h('span', {class: 'figure'}, h('strong', {class: `value ${isKnown ? tone ?? '' : 'muted'}`}, isKnown ? value : 'Unknown'),
            isKnown && share !== undefined && bar(share, tone)),
        detail && h('span', {class: 'detail'}, detail));
}

/** @type {(text: Content, tone?: Tone) => HTMLElement} */
export const badge = (text, tone) => h('span', {class: `badge ${tone ?? ''}`}, text);

/** @type {Record<string, Tone>} */
const STATE_TONES = {up: 'good', active: 'good', spare: 'info', standby: 'info', down: 'bad', ill: 'bad', unreachable: 'bad', stopped: undefined, unknown: undefined};

/** What a finding says about a daemon that runs. Other findings are shown by their code. */
const PROBLEMS = {RK023: 'clock skew', RK026: 'unreachable', RK029: 'bad network', RK035: 'on probation', RK086: 'at a limit', RK087: 'low on memory', RK088: 'was out of memory'};

/**
 * The state of a node, router or controller. One that runs is not shown as well while the health report says otherwise.
 * @param {{state: string, diskState?: string, finding?: string}} member
 * @returns {{label: string, tone: Tone | undefined}}
 */
export function memberState({state, diskState, finding}) {
    const tone = state in STATE_TONES ? STATE_TONES[state] : 'warn';
    const label = state === 'ill' ? 'slow' : state;
    const isServing = tone === 'good' || tone === 'info';
    if (diskState && diskState !== 'slow') return {label: `disk ${diskState}`, tone: 'bad'};
    // A disk may only appear slow, in which case the finding names the cause.
    const problem = PROBLEMS[finding] ?? (diskState ? 'slow disk' : isServing && finding);
    return problem ? {label: `${label}, ${problem}`, tone: isServing ? 'warn' : tone} : {label, tone};
}

/** @param {{state: string, diskState?: string, finding?: string}} member */
export function stateBadge(member) {
    const {label, tone} = memberState(member);
    return badge(capitalize(label), tone);
}

/** @type {(share: number, text: Content, tone?: Tone) => HTMLElement} */
export const meter = (share, text, tone) => h('span', {class: 'meter'}, bar(share, tone), h('span', {}, text));

/** @param {Content} text */
export const empty = (text) => h('p', {class: 'empty'}, text);

/** @param {Content[][]} pairs Label and value. */
export const properties = (pairs) => h('dl', {class: 'properties'}, pairs.map(([label, value]) => [h('dt', {}, label), h('dd', {}, value)]));

/**
 * @param {string} label
 * @param {any[][]} choices Text, link target, and whether it is selected.
 */
export const tabs = (label, choices) => h('span', {class: 'tabs', role: 'group', 'aria-label': label},
    choices.map(([text, href, isCurrent]) => h('a', {href, 'aria-current': isCurrent ? 'true' : undefined}, text)));

/** @type {(address: Address, node: string, kind?: string) => HTMLElement} */
export const nodeLink = (address, node, kind) => h('a', {href: address.to('node', {node, kind: kind === 'router' ? kind : undefined})}, name(node));

/** @type {(address: Address, tableName: string) => HTMLElement} */
export const tableLink = (address, tableName) => h('a', {href: address.to('table', {table: tableName})}, name(tableName));

/** Orders node-2 before node-10. */
export const compareNames = new Intl.Collator('en', {numeric: true}).compare;

/** Unknown values go last in both directions. */
function sorted(rows, valueOf, isDescending) {
    return rows.toSorted((first, second) => {
        const [a, b] = [valueOf(first) ?? null, valueOf(second) ?? null];
        if (a === null || b === null) return Number(a === null) - Number(b === null);
        return (typeof a === 'string' ? compareNames(a, b) : a - b) * (isDescending ? -1 : 1);
    });
}

/** Shorter tables need no filter box. */
const FILTER_MIN_ROWS = 10;

/** @typedef {{title: string, cell: (row: any) => Content, sort?: (row: any) => any, numeric?: boolean}} Column */

/**
 * A table with sorting, paging and filtering. Its state survives refreshes.
 * @param {View} view
 * @param {Column[]} columns
 * @param {any[]} rows In their default order.
 * @param {{caption: string, key?: (row: any) => string, pageSize?: number, filter?: (row: any) => string, emptyText?: string}} options
 */
export function dataTable(view, columns, rows, {caption, key, pageSize = 25, filter, emptyText = 'None'}) {
    if (!rows.length) return empty(emptyText);
    const state = view.own[`table ${caption}`] ??= {page: 0, query: ''};
    const update = (changes) => {
        Object.assign(state, {page: 0}, changes);
        view.redraw();
    };
    const query = state.query.trim().toLowerCase();
    const matching = query ? rows.filter((row) => filter(row).toLowerCase().includes(query)) : rows;
    const sortColumn = columns.find((column) => column.title === state.sortBy);
    const ordered = sortColumn ? sorted(matching, sortColumn.sort, state.isDescending) : matching;
    const lastPage = Math.max(0, Math.ceil(ordered.length / pageSize) - 1);
    const page = Math.min(state.page, lastPage);
    const visible = ordered.slice(page * pageSize, (page + 1) * pageSize);

    const heading = (column) => !column.sort ? column.title : h('button', {
        type: 'button', class: 'sort',
        onclick: () => update({sortBy: column.title, isDescending: column === sortColumn ? !state.isDescending : column.numeric}),
    }, column.title);
    const order = state.isDescending ? 'descending' : 'ascending';
    const pageButton = (text, target) => h('button', {
        type: 'button', class: 'plain', disabled: target < 0 || target > lastPage, onclick: () => update({page: target}),
    }, text);
    return h('div', {class: 'data-table'},
        filter && (rows.length >= FILTER_MIN_ROWS || state.query) && h('input', {
            type: 'search', placeholder: 'Filter', 'aria-label': `Filter ${caption.toLowerCase()}`, value: state.query,
            oninput: (event) => update({query: event.target.value}),
        }),
        table(columns.map((column) => [heading(column), column.cell, column.numeric, column === sortColumn && order]), visible, {key, caption}),
        !visible.length && empty('No matches'),
        lastPage > 0 && h('div', {class: 'pager'}, `${page * pageSize + 1}–${page * pageSize + visible.length} of ${ordered.length}`,
            pageButton('Previous', page - 1), pageButton('Next', page + 1)));
}
