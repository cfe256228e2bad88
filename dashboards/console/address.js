// The URL fragment holds the page, the time range, the filters and the page's own parameters, so every view can be shared.

import {present} from './words.js';

/** @type {[string, string, number][]} URL value, label, seconds. */
export const SPANS = [['15m', '15 min', 900], ['1h', '1 h', 3_600], ['6h', '6 h', 21_600], ['24h', '24 h', 86_400],
    ['7d', '7 days', 604_800], ['30d', '30 days', 2_592_000]];
/** These open at the hour for which graphs have full resolution; other pages open at a day. */
const GRAPH_PAGES = ['overview', 'metrics', 'node'];
/** Page names of earlier releases, which bookmarks still use. */
const RENAMED = new Map([['now', 'overview'], ['story', 'events'], ['who', 'clients'], ['cluster', 'nodes'], ['work', 'operations']]);
export const SELECTION = ['table', 'node', 'client'];
/// For a link to the load of everybody.
export const UNSELECTED = {node: undefined, client: undefined};
/// What a story can be about, one at a time: the first that the address has.
export const SUBJECTS = ['op', 'shard', 'group', 'node', 'table'];
/// These go along from page to page.
const COMMON = ['span', 'since', 'until', ...SELECTION];

export class Address {
    constructor(text) {
        const [, page, query] = /^#?([^?]*)\??(.*)$/s.exec(text);
        this.parameters = new URLSearchParams(query);
        this.page = page === 'cluster' && this.get('node') ? 'node' : RENAMED.get(page) ?? (page || 'overview');
    }

    get(name) { return this.parameters.get(name) ?? undefined; }

    get span() {
        const find = (wanted) => SPANS.find(([word]) => word === wanted);
        return find(this.get('span')) ?? find(GRAPH_PAGES.includes(this.page) ? '1h' : '24h');
    }

    /// In milliseconds since 1970. Without an end it goes on.
    get time() {
        const [since, until] = ['since', 'until'].map((name) => /^[1-9]\d{0,14}$/.test(this.get(name)) ? Number(this.get(name)) : undefined);
        const end = until ?? present();
        return {since: since ?? Math.max(0, end - this.span[2] * 1_000), until, end, isFixed: since !== undefined || until !== undefined};
    }

    /// With these changes; a parameter that is undefined goes. Another page begins without those of this one.
    to(page, changes = {}) {
        const next = new URLSearchParams();
        for (const [name, value] of this.parameters) {
            // The subject of a node or table page is not a filter that the user has set.
            if (page === this.page || COMMON.includes(name) && name !== this.page) next.set(name, value);
        }
        for (const [name, value] of Object.entries(changes)) {
            if (value === undefined || value === '') next.delete(name); else next.set(name, value);
        }
        const query = next.toString();
        return `#${page}${query ? `?${query}` : ''}`;
    }

    /// The events of this subject only.
    story(subject) {
        return this.to('events', {...Object.fromEntries([...SUBJECTS, 'kind'].map((word) => [word, undefined])), ...subject});
    }

    /// Whether the same is asked, but for these parameters.
    isLike(other, but = []) {
        const names = new Set([...this.parameters.keys(), ...other.parameters.keys()]);
        return this.page === other.page && [...names].every((name) => but.includes(name) || this.get(name) === other.get(name));
    }

    /** The page at a fixed time range, in Unix milliseconds. */
    between(page, since, until, changes = {}) {
        return this.to(page, {since: Math.round(since), until: Math.round(until), span: undefined, ...changes});
    }

    /// So many seconds before and after a moment.
    around(page, at, seconds, changes = {}) {
        return this.between(page, at - seconds * 1_000, at + seconds * 1_000, changes);
    }
}
