// The runbook of a finding or alert: its urgency, its diagnostic commands with live results, and its steps.

import {SUBJECTS} from './address.js';
import {diagnosticFor} from './answers.js';
import {call, Failure} from './api.js';
import {described, offer} from './change.js';
import {pageHeader} from './components.js';
import {h, table} from './dom.js';
import {operationLink} from './operation.js';
import {brief, kvctl, several} from './words.js';

const CODE = /^(RK\d+|KV[A-Za-z]+)\.md$/;
const KINDS = {now: 'bad', perhaps: 'warn', later: 'warn', no: 'good'};

/** URL parameters, by the kinds of subject that a runbook can be about. */
const PARAMETERS = {node: 'node', group: 'group', shard: 'shard', operation: 'op', table: 'table'};
/** Findings about nodes that may never have joined, which the controller refuses as subjects. */
const NON_MEMBERS = ['RK028', 'RK071'];

/**
 * A link to the runbook of a finding or alert.
 * @param {{code: string, subjects?: {kind: string, name: string}[]}} finding
 */
export function runbook({code, subjects}) {
    const subject = NON_MEMBERS.includes(code) ? undefined : subjects?.find(({kind}) => kind in PARAMETERS);
    const about = subject ? {[PARAMETERS[subject.kind]]: subject.name} : {};
    return h('a', {href: `#runbook?${new URLSearchParams({code, ...about})}`}, code);
}

/** The kind of the main subject among the names that a runbook was filled in with. */
const mainKind = ({names}) => Object.keys(PARAMETERS).find((kind) => names[kind] !== undefined);

/** Alert rules append the runbook's file name to a base URL. */
export const fromAlert = (hash) => hash.replace(/^#runbook\/(\w+)\.md$/, '#runbook?code=$1');

/** The finding's own subject takes precedence over a filter carried over from another page. */
const subjectOf = (address) => SUBJECTS.find((word) => address.get(word) !== undefined);

/** This runbook simulates the loss of each node, which is too expensive to poll. */
const EXPENSIVE = 'RK030';
let every;

function ask({address}) {
    every = address.get('code') === EXPENSIVE ? 0 : 10_000;
    const subject = subjectOf(address);
    const value = address.get(subject);
    const given = !subject ? {} : {[subject === 'op' ? 'operation' : subject]: ['node', 'table'].includes(subject) ? value : Number(value)};
    const page = call('runbook', {name: address.get('code') ?? '', ...given});
    // A refusal is shown as the command's result.
    const answer = async ({text, words}) => [text, await diagnosticFor(words)?.ask().catch((error) => {
        if (error instanceof Failure) return error;
        throw error;
    })];
    page.then(({blocks}) => { if (blocks.some((one) => one.step?.state === 'running')) every = 2_000; }, () => {});
    return {page, answers: page.then(async ({blocks}) => new Map(await Promise.all(blocks.filter((one) => one.words).map(answer))))};
}

const show = (data, view) => [view.part(data.page, (page) => {
    const sections = [];
    for (const block of page.blocks) if (block.kind === 'heading' || !sections.length) sections.push([block]); else sections.at(-1).push(block);
    const subject = mainKind(page);
    return [
        pageHeader(page.title, {subtitle: 'Runbook'}),
        h('section', {class: `verdict ${KINDS[page.urgency]}`, 'data-key': 'verdict'},
            h('h2', {}, 'Action needed now? ', page.verdict),
            page.first ? h('p', {}, 'More urgent: ', runbook({code: page.first})) : [],
            page.cases.length ? h('ul', {}, page.cases.map((one) => h('li', {}, h('strong', {}, brief(one.text)), one.advice ? `: ${one.advice}` : '')),
                page.omitted ? h('li', {}, `and ${page.omitted} more`) : []) : [],
            progress(page.blocks.filter((block) => block.step))),
        sections.map((blocks) => h('section', {class: 'card'}, blocks.map((block) => part(block, data, view)))),
        h('code', {class: 'line'}, kvctl(['debug', 'runbook', page.code, ...subject ? [PARAMETERS[subject], page.names[subject]] : []])),
    ];
})];

/** Links to the next step instead of offering it, so that the user reads its conditions first. */
function progress(steps) {
    const open = steps.find(({step}) => step.state !== 'done');
    if (!steps.length || open?.step.state === 'needless') return [];
    const look = () => {
        const element = document.querySelector('.step.open');
        element.scrollIntoView({block: 'center'});
        (element.querySelector('button') ?? element.querySelector('a'))?.focus();
    };
    return h('p', {class: 'ways'}, h('span', {}, `${steps.filter(({step}) => step.state === 'done').length} of ${several(steps.length, 'step')} done`,
        open ? [open.step.state === 'next' ? '; next: ' : '; in progress: ', h('code', {}, open.text)] : []),
    open ? h('button', {type: 'button', class: 'plain', onclick: look}, 'Go to step') : []);
}

function stepOf({text, step}, page, view) {
    const {address} = view;
    const change = described({verb: step.verb, given: step.arguments});
    const press = () => {
        // Pin the subject, or the page would move on to another node once this step resolves the finding.
        const kind = mainKind(page);
        if (kind && !subjectOf(address)) view.keep({[PARAMETERS[kind]]: page.names[kind]});
        offer(view, change);
    };
    const state = {
        done: () => 'Done',
        running: () => operationLink(address, step.operation, `In progress: operation ${step.operation}`),
        next: () => h('button', {type: 'button', onclick: press}, change.title),
        needless: () => `Not applicable now: ${step.reason}`,
        later: () => 'Complete the previous step first',
    }[step.state];
    return h('div', {class: `step ticked ${step.state} ${['next', 'running'].includes(step.state) ? 'open' : ''}`},
        h('span', {class: 'tick', 'aria-hidden': 'true'}, step.state === 'done' ? '✓' : ''), h('code', {class: 'line'}, text), h('p', {}, state()));
}

function part(block, data, view) {
    if (block.step) return stepOf(block, data.page, view);
    if (block.kind === 'heading') return h('h2', {}, block.text);
    if (block.kind === 'code') return h('pre', {tabindex: 0}, block.text);
    if (block.kind === 'text') return paragraphs(block.text);
    const look = diagnosticFor(block.words);
    const answer = data.answers instanceof Map ? data.answers.get(block.text) : data.answers;
    return h('div', {class: 'step'},
        h('code', {class: 'line'}, block.text),
        block.comment || !look ? h('p', {class: 'legend'}, [block.comment, look ? '' : 'run this in a terminal'].filter(Boolean).join('; ')) : [],
        look ? h('div', {class: 'more'}, view.part(answer, look.paint))
            : block.example ? h('details', {}, h('summary', {class: 'legend'}, 'Example output'), h('pre', {tabindex: 0}, block.example)) : []);
}

// The subset of Markdown that runbooks use

const ITEM = /^(-|\d+\.) /;

function paragraphs(text) {
    const runs = [];
    for (const line of text.split('\n')) {
        const last = runs.at(-1);
        const kind = line.startsWith('|') ? 'table' : ITEM.test(line) ? line.startsWith('-') ? 'ul' : 'ol' : undefined;
        if (!kind && last && last.kind !== 'table') last.lines.push(`${last.lines.pop()} ${line.trim()}`);
        else if (kind && kind === last?.kind) last.lines.push(line);
        else runs.push({kind, lines: [line]});
    }
    return runs.map(({kind, lines}) => {
        if (!kind) return h('p', {}, inline(lines[0]));
        if (kind !== 'table') return h(kind, {start: /^\d+/.exec(lines[0])?.[0]}, lines.map((line) => h('li', {}, inline(line.replace(ITEM, '')))));
        const [titles, , ...rows] = lines.map((line) => line.split(/(?<!\\)\|/).slice(1, -1).map((cell) => cell.trim().replaceAll('\\|', '|')));
        return table(titles.map((title, place) => [inline(title), (row) => inline(row[place] ?? '')]), rows, {caption: 'cases'});
    });
}

const inline = (text) => text.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((piece, place) => {
    if (place % 2 === 0) return piece;
    if (piece.startsWith('`')) return h('code', {}, piece.slice(1, -1));
    if (piece.startsWith('*')) return h('strong', {}, inline(piece.slice(2, -2)));
    const [, words, file] = /^\[([^\]]+)\]\(([^#)]*)/.exec(piece);
    const code = CODE.exec(file)?.[1];
    if (code) return h('a', {href: `#runbook?code=${code}`}, inline(words));
    // The controller serves procedures and operating guides as plain text, but not the rest of the documentation.
    const served = /^(?:\.\.\/docs\/operate\/)?([\w-]+\.md)$/.exec(file)?.[1];
    return served ? h('a', {href: `../runbooks/${served}`, target: '_blank'}, inline(words))
        : [inline(words), file ? ` (${file.replace('../', '')})` : ''];
});

export default {title: 'Runbook', uses: (address) => [subjectOf(address)], isAlwaysNow: true, get every() { return every; }, ask, view: show};
