// Elements. Names, keys and clients are bytes of strangers: they only ever become text nodes.

const HANDLERS = ['onclick', 'oninput', 'onchange', 'onsubmit', 'onkeydown', 'onpointermove', 'onpointerleave'];
/** Elements that render their own content, in a `draw` function that the page assigns. */
const SELF_DRAWING = 'canvas, time-graph';
const SHAPES = 'http://www.w3.org/2000/svg';

function fill(element, properties, children) {
    for (const [name, value] of Object.entries(properties ?? {})) {
        if (value === undefined || value === null || value === false) continue;
        if (name === 'style') {
            // Not as an attribute: the policy of the pages forbids these.
            for (const [rule, setting] of Object.entries(value)) element.style.setProperty(rule, setting);
        } else if (HANDLERS.includes(name)) {
            element[name] = value;
        } else if (name !== 'value') {
            element.setAttribute(name, value === true ? '' : value);
        }
    }
    element.append(...children.flat(Infinity).filter((child) => child !== undefined && child !== null && child !== false)
        .map((child) => child instanceof Node ? child : String(child)));
    // A choice is there only after its options.
    if (properties?.value !== undefined) {
        element.value = properties.value;
        element.given = element.value;
    }
    return element;
}

export const h = (tag, properties, ...children) => fill(document.createElement(tag), properties, children);
export const shape = (tag, properties, ...children) => fill(document.createElementNS(SHAPES, tag), properties, children);

/// Makes `old` equal to `fresh` and keeps what it can, so that focus, opened parts and selected text stay.
function patch(old, fresh) {
    if (old.nodeName !== fresh.nodeName || keyOf(old) !== keyOf(fresh)) return old.replaceWith(fresh);
    // Somebody is filling it in.
    if (old.nodeName === 'DETAILS' && old.open && old.classList.contains('menu')) return;
    if (old.nodeType === Node.TEXT_NODE) {
        if (old.data !== fresh.data) old.data = fresh.data;
        return;
    }
    for (const {name} of [...old.attributes]) {
        // Whoever opened a part wants it open.
        if (!fresh.hasAttribute(name) && name !== 'style' && name !== 'open') old.removeAttribute(name);
    }
    for (const {name, value} of fresh.attributes) {
        if (name !== 'style' && old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    if (old.style.cssText !== fresh.style.cssText) old.style.cssText = fresh.style.cssText;
    for (const name of HANDLERS) old[name] = fresh[name];
    if (old.matches(SELF_DRAWING)) {
        old.draw = fresh.draw;
        return;
    }
    patchChildren(old, [...fresh.childNodes]);
    // What somebody has entered stays until the page has another value.
    if (old.given !== fresh.given) {
        old.given = fresh.given;
        if (old.value !== fresh.given) old.value = fresh.given;
    }
}

const keyOf = (node) => node.dataset?.key;

export function patchChildren(parent, fresh) {
    const kept = new Map([...parent.childNodes].filter(keyOf).map((child) => [keyOf(child), child]));
    fresh.forEach((child, place) => {
        const here = parent.childNodes[place];
        const same = keyOf(child) ? kept.get(keyOf(child)) : here && !keyOf(here) ? here : undefined;
        kept.delete(keyOf(child));
        if (!same) return parent.insertBefore(child, here ?? null);
        // What stands before it gives way: an element that is moved loses the focus.
        if (same.parentNode !== parent) parent.insertBefore(same, here ?? null);
        while (parent.childNodes[place] !== same) parent.childNodes[place].remove();
        patch(same, child);
    });
    while (parent.childNodes.length > fresh.length) parent.lastChild.remove();
}

/// Canvases and graphs draw when they are in the page and know their size.
export function drawCanvases(parent) {
    for (const canvas of parent.querySelectorAll(SELF_DRAWING)) canvas.draw?.(canvas);
}

/**
 * @param {any[][]} columns Each is [title, cell, isNumber, sort order].
 * @param {any[]} rows
 * @param {{key?: (row: any) => string, caption?: string}} options
 */
export function table(columns, rows, {key, caption} = {}) {
    const kind = (column) => column[2] ? 'number' : undefined;
    return h('div', {class: 'scroll', tabindex: 0, role: 'region', 'aria-label': caption},
        h('table', {},
            h('thead', {}, h('tr', {}, columns.map((column) => h('th', {scope: 'col', class: kind(column), 'aria-sort': column[3]}, column[0])))),
            h('tbody', {}, rows.map((row) => h('tr', {'data-key': key?.(row)},
                columns.map((column) => h('td', {class: kind(column)}, column[1](row))))))));
}

/// Text of strangers, whatever direction or length it has.
export const name = (text) => h('bdi', {class: 'name', title: text}, text);

/// A share, from 0 to 1.
export const bar = (share, kind = '') =>
    h('span', {class: `bar ${kind}`, 'aria-hidden': 'true'}, h('span', {style: {width: `${Math.min(100, Math.max(0, share * 100))}%`}}));
