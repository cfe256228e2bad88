// What the address says: the page, the time that it is about, what is selected, and what the page has of its own. So a link
// shows a colleague the same.

import {present} from './words.js';

export const SPANS = [['15m', '15 min', 900], ['1h', '1 h', 3_600], ['6h', '6 h', 21_600], ['24h', '24 h', 86_400],
    ['7d', '7 days', 604_800], ['30d', '30 days', 2_592_000]];
const SPAN = '24h';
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
        this.page = page || 'now';
        this.parameters = new URLSearchParams(query);
    }

    get(name) { return this.parameters.get(name) ?? undefined; }

    get span() { return SPANS.find(([word]) => word === this.get('span')) ?? SPANS.find(([word]) => word === SPAN); }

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
            if (page === this.page || COMMON.includes(name)) next.set(name, value);
        }
        for (const [name, value] of Object.entries(changes)) {
            if (value === undefined || value === '') next.delete(name); else next.set(name, value);
        }
        const query = next.toString();
        return `#${page}${query ? `?${query}` : ''}`;
    }

    /// The story of this subject and of no other.
    story(subject) {
        return this.to('story', {...Object.fromEntries([...SUBJECTS, 'kind'].map((word) => [word, undefined])), ...subject});
    }

    /// Whether the same is asked, but for these parameters.
    isLike(other, but = []) {
        const names = new Set([...this.parameters.keys(), ...other.parameters.keys()]);
        return this.page === other.page && [...names].every((name) => but.includes(name) || this.get(name) === other.get(name));
    }

    /// So many seconds before and after a moment.
    around(page, at, seconds, changes = {}) {
        return this.to(page, {since: at - seconds * 1_000, until: at + seconds * 1_000, span: undefined, ...changes});
    }
}
