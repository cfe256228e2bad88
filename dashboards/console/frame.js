// What surrounds every page: the menu, the top bar with time range and filters, and keyboard shortcuts.

import {SELECTION, SPANS} from './address.js';
import {icon, properties, tabs} from './components.js';
import {h, name} from './dom.js';
import {MENU} from './routes.js';
import {isDark, toggleTheme} from './theme.js';
import {clock, field, moment, timeZone} from './words.js';

/** @type {(page: Page, address: Address) => boolean} */
export const hasTimeRange = (page, address) => !page.isAlwaysNow && !page.isNow?.(address);

/** From a single operation, the menu leads back to the list. */
const menuTarget = (address, route) => address.to(route, {op: undefined});

/** @param {View} view */
export const menu = ({address, me}) => h('nav', {'aria-label': 'Pages'},
    h('strong', {class: 'brand'}, icon('logo'), 'Rangekeeper'),
    MENU.map(({route, page, key, detail}) => h('a', {
        href: menuTarget(address, route), 'aria-current': [route, detail].includes(address.page) ? 'page' : undefined, 'aria-keyshortcuts': key, title: `Shortcut: ${key}`,
    }, icon(route), page.title)),
    me && h('p', {class: 'served-by'}, name(me.controller), h('br'), `Version ${me.version}`));

/**
 * @param {View} view
 * @param {Page} page
 * @param {string | undefined} clusterName
 * @param {Content} account
 */
export function topBar(view, page, clusterName, account) {
    const {address, me} = view;
    const iconButton = (id, label, onclick) => h('button', {type: 'button', class: 'icon-button', title: label, 'aria-label': label, onclick}, icon(id));
    return h('div', {class: 'top-bar'},
        h('div', {class: 'scope'}, me?.role && [
            clusterName && h('span', {class: 'cluster-name'}, h('span', {class: 'muted'}, 'Cluster '), h('strong', {}, name(clusterName))), filters(page, address)]),
        me?.role && hasTimeRange(page, address) && timePicker(view),
        h('div', {class: 'person', 'data-key': 'person'},
            iconButton('theme', `Switch to ${isDark() ? 'light' : 'dark'} theme`, toggleTheme), iconButton('question', 'Keyboard shortcuts', showShortcuts), account));
}

/**
 * @param {import('./api.js').Failure} failure
 * @param {number | undefined} answeredAt
 * @param {{name: string, admin: string}[]} others The other controllers.
 */
export const connectionAlert = (failure, answeredAt, others) => h('p', {class: 'connection-alert', role: 'alert'},
    `${failure.message}; ${answeredAt ? `as of ${clock(answeredAt)}` : 'retrying'}`,
    others.length > 0 && '. Try another controller:',
    others.map((other) => [' ', h('a', {href: `${location.protocol}//${other.admin}/console/${location.hash}`}, name(other.name))]),
    failure.code === 'notLeader' && !failure.acting && ['. While no controller is active, ', h('code', {}, 'kvctl status --nodes HOST:PORT'), ' queries the nodes.']);

/** @param {View} view */
function timePicker(view) {
    const {address} = view;
    const {since, end, isFixed} = address.time;
    const submit = (event) => {
        event.preventDefault();
        // An unchanged field keeps its exact time: it shows neither seconds nor which hour is meant when daylight saving ends.
        const read = ({value}, shown) => value === field(shown) ? shown : new Date(value).getTime();
        const [from, to] = [read(event.target.elements.from, since), read(event.target.elements.to, end)];
        if (!(from < to)) return view.say('The end must be after the start', 'warning');
        event.target.closest('details').open = false;
        location.hash = view.address.between(view.address.page, from, to);
    };
    const relative = (span) => address.to(address.page, {span, since: undefined, until: undefined});
    return h('div', {class: 'times', 'data-key': 'times'},
        tabs('Time range', SPANS.map(([span, text]) => [text, relative(span), !isFixed && span === address.span[0]])),
        h('details', {class: 'menu'},
            h('summary', {'aria-current': isFixed ? 'true' : undefined}, isFixed ? [since, end].map((at) => moment(at, end - since < 300_000)).join(' to ') : 'Custom'),
            h('form', {class: 'popup', onsubmit: submit},
                h('label', {}, 'From', h('input', {type: 'datetime-local', name: 'from', required: true, value: field(since)})),
                h('label', {}, 'To', h('input', {type: 'datetime-local', name: 'to', required: true, value: field(end)})),
                h('button', {}, 'Show'))),
        isFixed ? h('a', {href: relative(undefined), title: 'Follow the current time'}, 'Live')
            : h('a', {href: address.between(address.page, since, end), title: 'Fix the time range, to share a link to it'}, 'Freeze'),
        h('span', {class: 'muted'}, timeZone(end)));
}

/** @type {(page: Page, address: Address) => Content} */
function filters(page, address) {
    const used = page.uses(address);
    return SELECTION.filter((kind) => address.get(kind) !== undefined && kind !== address.page).map((kind) => h('span', {
        class: `chip ${used.includes(kind) ? '' : 'idle'}`, title: used.includes(kind) ? undefined : `This page does not filter by ${kind}`,
    }, `${kind} `, name(address.get(kind)), h('a', {href: address.to(address.page, {[kind]: undefined}), 'aria-label': `Remove the ${kind} filter`}, '×')));
}

function showShortcuts() {
    const shortcuts = [
        ...MENU.map(({key, page}) => [key, page.title]),
        ['/', 'Search or filter'], ['t', 'Switch theme'], ['← →', 'Select a time in the focused graph'], ['Esc', 'Close a dialog or menu'], ['?', 'Show this list'],
    ];
    const dialog = h('dialog', {class: 'shortcuts', 'aria-label': 'Keyboard shortcuts'}, h('form', {},
        h('h2', {}, 'Keyboard shortcuts'), properties(shortcuts.map(([key, action]) => [h('kbd', {}, key), action])),
        h('p', {class: 'answers'}, h('button', {type: 'button', onclick: () => dialog.close()}, 'Close'))));
    dialog.addEventListener('close', () => dialog.remove());
    document.body.append(dialog);
    dialog.showModal();
}

/** @param {Node} [except] A menu that contains this node stays open. */
function closeMenus(except) {
    for (const open of document.querySelectorAll('details.menu[open]')) {
        if (open.contains(except)) continue;
        if (open.contains(document.activeElement)) open.querySelector('summary').focus();
        open.removeAttribute('open');
    }
}

const focusSearch = () => /** @type {HTMLElement} */ (document.querySelector('main input[type=search]'))?.focus();

/** @param {View} view */
export function installShortcuts(view) {
    const actions = new Map([['/', focusSearch], ['t', toggleTheme], ['?', showShortcuts]]);
    for (const {key, route} of MENU) actions.set(key, () => { location.hash = menuTarget(view.address, route); });
    addEventListener('keydown', (event) => {
        if (event.key === 'Escape') closeMenus();
        const isTyping = /** @type {Element} */ (event.target).closest('input, select, textarea, dialog');
        if (isTyping || event.ctrlKey || event.altKey || event.metaKey || !actions.has(event.key)) return;
        event.preventDefault();
        actions.get(event.key)();
    });
    addEventListener('click', (event) => closeMenus(/** @type {Node} */ (event.target)));
}
