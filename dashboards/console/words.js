// Figures, times and command lines as people read them.

const two = (number) => String(number).padStart(2, '0');

/// By how much the controller's clock is ahead of the browser's: all times are the controller's.
let offset = 0;
export const present = () => Date.now() + offset;
export const setClock = (ahead) => { offset = ahead; };

/// The browser's, as kvctl writes it.
export function timeZone(at) {
    const minutes = -new Date(at).getTimezoneOffset();
    return `UTC${minutes < 0 ? '-' : '+'}${two(Math.floor(Math.abs(minutes) / 60))}:${two(Math.abs(minutes) % 60)}`;
}

export const day = (at) => {
    const time = new Date(at);
    return `${time.getFullYear()}-${two(time.getMonth() + 1)}-${two(time.getDate())}`;
};

export const clock = (at, seconds = true) => {
    const time = new Date(at);
    return `${two(time.getHours())}:${two(time.getMinutes())}` + (seconds ? `:${two(time.getSeconds())}` : '');
};

/// As a field for day and time takes it.
export const field = (at) => `${day(at)}T${clock(at, false)}`;

/// With the day, unless that is today.
export const moment = (at, seconds = true) =>
    (day(at) === day(present()) ? '' : `${day(at)} `) + clock(at, seconds);

/// What is little does not look like nothing.
const decimals = (value) => value.toFixed(value >= 100 || Number.isInteger(value) ? 0 : value >= 10 ? 1
    : Math.min(12, Math.max(2, Math.ceil(-Math.log10(Math.abs(value))))));

export function count(value) {
    if (value === undefined || value === null) return '-';
    if (value < 1_000) return decimals(value);
    const [scale, suffix] = value >= 1e9 ? [1e9, 'G'] : value >= 1e6 ? [1e6, 'M'] : [1e3, 'k'];
    return `${decimals(value / scale)}${suffix}`;
}

export function bytes(value) {
    if (value === undefined || value === null) return '-';
    const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
    let place = 0;
    while (value >= 1_024 && place < units.length - 1) {
        value /= 1_024;
        place += 1;
    }
    return `${place ? decimals(value) : Math.round(value)} ${units[place]}`;
}

/// Of milliseconds.
export function duration(value) {
    if (value === undefined || value === null) return '-';
    if (value < 1_000) return `${Math.round(value)} ms`;
    if (value < 60_000) return `${decimals(value / 1_000)} s`;
    const [large, small, unit, rest] = value < 3_600_000 ? [60_000, 1_000, 'min', 's']
        : value < 86_400_000 ? [3_600_000, 60_000, 'h', 'min'] : [86_400_000, 3_600_000, 'd', 'h'];
    const left = Math.floor(value % large / small);
    return `${Math.floor(value / large)} ${unit}` + (left ? ` ${left} ${rest}` : '');
}

/** @param {?number} [micros] */
export function latency(micros) {
    if (micros === undefined || micros === null) return '-';
    return micros < 1_000 ? `${Math.round(micros)} µs` : micros < 1e6 ? `${decimals(micros / 1_000)} ms` : `${decimals(micros / 1e6)} s`;
}

/** @param {?number} [thousandths] CPU use, shown as in `top`: 100 % is one core. */
export const cores = (thousandths) => thousandths === undefined || thousandths === null ? '-'
    : `${(thousandths / 10).toFixed(thousandths < 100 && thousandths % 10 ? 1 : 0)} %`;

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

export const percent = (value) => `${decimals(value)} %`;

/// `1 node`, `3 nodes`.
export const several = (number, word, words = `${word}s`) => `${number} ${number === 1 ? word : words}`;

/// The first few of many.
export const list = (values, most = 5) =>
    values.slice(0, most).join(', ') + (values.length > most ? ` and ${values.length - most} more` : '');

/// Up to when the next page of a list goes. Several things have the same millisecond, and this page may have only some of
/// those of its `oldest`: they come again, unless it has no others.
export const before = (oldest, newest) => oldest < newest ? oldest + 1 : oldest;

/// The beginning of what may name hundreds of nodes.
export const brief = (text, most = 240) => text.length > most ? `${text.slice(0, most)}…` : text;

/// One literal argument for a shell, as `Shell.quote` writes it.
export function quoted(word) {
    if (/^(?:[A-Za-z0-9][~=%]?|[_.,:@+/-])+$/.test(word)) return word;
    const octal = (text) => [...new TextEncoder().encode(text)].map((byte) => `\\${byte.toString(8)}`).join('');
    return `'${word.replace(/('|\\(?!x))|[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu, (found, plain) => plain ? `'\\${found}'` : `'$'${octal(found)}''`)}'`;
}

/// A kvctl command line, as `Shell.kvctl` writes it: an argument that looks like a flag goes behind `--`.
export function kvctl(words, flags = []) {
    const first = words.findIndex((word) => /^-/.test(word));
    const ordered = first < 0 ? [...words, ...flags] : [...words.slice(0, first), ...flags, '--', ...words.slice(first)];
    return ['kvctl', ...ordered].map((word) => quoted(String(word))).join(' ');
}

/// What one would type instead of asking for `verb` here.
export function commandLine(verb, given = {}) {
    const flag = (name, value) => value === undefined ? undefined : [`--${name}`, value];
    const {node, group, operation, shard, table, at, to, seconds} = given;
    const words = {
        'drain': () => ['node', 'drain', node],
        'drain.end': () => ['node', 'drain', node, ['--end']],
        'replace': () => ['replace', ...group ? [flag('group', group), flag('replica', node)] : [node], flag('with', given.with)],
        'replica.add': () => ['replica', 'add', group, flag('to', node)],
        'transfer': () => ['group', 'transfer-leader', group, node],
        'rebalance': () => ['cluster', 'rebalance'],
        'split': () => ['split', table, flag('shard', shard), flag('at', at), flag('to', to)],
        'move': () => ['shard', 'move', shard, flag('to', to)],
        'merge': () => ['shard', 'merge', shard],
        'node.maintenance': () => ['node', 'maintenance', node, flag('for', `${seconds}s`)],
        'node.maintenance.end': () => ['node', 'maintenance', node, ['--end']],
        'node.weight': () => ['node', 'weight', node, given.weight],
        'node.remove': () => ['node', 'remove', node],
        'node.probation.end': () => ['node', 'probation', node, ['--end']],
        'router.remove': () => ['router', 'remove', given.name],
        'backup.now': () => ['backup', 'now', flag('scope', 'metadata')],
        'backup.verify': () => ['backup', 'verify', flag('scope', 'metadata')],
        'data-backup.now': () => ['backup', 'now', flag('scope', 'data')],
        'data-backup.verify': () => ['backup', 'verify', flag('scope', 'data')],
        'data-backup.drill': () => ['backup', 'drill'],
        'ops.apply': () => ['ops', 'apply', operation],
        'config.set': () => ['config', 'set', given.name, given.value],
    }[verb] ?? (() => [...verb.split('.'), operation]);
    const all = words().filter((word) => word !== undefined);
    return kvctl(all.filter((word) => !Array.isArray(word)), all.filter(Array.isArray).flat());
}
