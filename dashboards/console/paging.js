// Controls for lists that the controller searches, sorts and pages. Their state is in the URL.

import {tabs} from './components.js';
import {h} from './dom.js';

export const PAGE_SIZE = 50;
/** Milliseconds without typing before a search is sent. */
const SEARCH_DELAY = 300;
let searchTimer;

/**
 * The paging arguments of a list call.
 * @param {Address} address
 * @param {Object<string, string>} orders Labels by sort order; the first is the default.
 * @returns {{sort: string, offset: number, limit: number}}
 */
export function pageRequest(address, orders) {
    const sort = Object.hasOwn(orders, address.get('sort')) ? address.get('sort') : Object.keys(orders)[0];
    return {sort, offset: offsetOf(address), limit: PAGE_SIZE};
}

const offsetOf = (address) => /^\d{1,9}$/.test(address.get('offset')) ? Number(address.get('offset')) : 0;

/**
 * @param {Address} address
 * @param {Object<string, string>} orders As for `pageRequest`.
 */
export function sortTabs(address, orders) {
    const current = pageRequest(address, orders).sort;
    return [h('span', {class: 'muted'}, 'Sort by'), tabs('Sort by', Object.entries(orders).map(
        ([sort, label]) => [label, address.to(address.page, {sort, offset: undefined}), sort === current]))];
}

/**
 * @param {Address} address
 * @param {number} total Rows on all pages.
 */
export function pager(address, total) {
    const offset = offsetOf(address);
    if (!offset && total <= PAGE_SIZE) return [];
    const lastOffset = Math.max(0, Math.ceil(total / PAGE_SIZE) - 1) * PAGE_SIZE;
    const button = (label, target, disabled) => h('button', {
        type: 'button', class: 'plain', disabled,
        onclick: () => { location.hash = address.to(address.page, {offset: target || undefined}); },
    }, label);
    const [first, last, all] = [offset + 1, Math.min(total, offset + PAGE_SIZE), total].map((number) => number.toLocaleString('en'));
    return h('div', {class: 'pager', 'data-key': 'pager'},
        h('span', {class: 'muted'}, offset < total ? `${first}–${last} of ${all}` : `${all} in total`),
        // The list may have shrunk since the link was made.
        button('Previous', Math.min(lastOffset, Math.max(0, offset - PAGE_SIZE)), !offset),
        button('Next', offset + PAGE_SIZE, offset + PAGE_SIZE >= total));
}

/**
 * @param {View} view
 * @param {string} parameter The URL parameter that holds the text.
 * @param {string} label
 */
export function searchBox(view, parameter, label) {
    const oninput = ({target}) => {
        clearTimeout(searchTimer);
        searchTimer = setTimeout(() => {
            // Replacing keeps partial words out of the browser's history.
            if (target.isConnected) location.replace(view.address.to(view.address.page, {[parameter]: target.value, offset: undefined}));
        }, SEARCH_DELAY);
    };
    // Text that is being typed is newer than the URL.
    const focused = document.activeElement;
    const typed = focused instanceof HTMLInputElement && focused.name === parameter ? focused.value : undefined;
    return h('input', {type: 'search', name: parameter, placeholder: label, 'aria-label': label, oninput,
        value: typed ?? view.address.get(parameter) ?? ''});
}
