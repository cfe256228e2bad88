// The findings that concern one page.

import {Failure} from './api.js';
import {findingList} from './banner.js';
import {h} from './dom.js';

/** @type {(kind: string, name: string) => (finding: any) => boolean} */
export const isAbout = (kind, name) => ({subjects}) => subjects?.some((subject) => subject.kind === kind && subject.name === name);

/**
 * @param {any} report The response of the `doctor` call, which may be pending or have failed.
 * @param {(finding: any) => boolean} matches
 * @param {View} view
 */
export function findingsCard(report, matches, view) {
    if (report instanceof Failure) return h('p', {class: 'warning'}, `Findings are unknown: ${report.message}`);
    const findings = report?.findings.filter(matches) ?? [];
    const has = (severity) => findings.some((finding) => finding.severity === severity);
    return findings.length ? h('section', {
        class: 'banner findings', 'aria-label': 'Findings', 'data-key': 'findings', 'data-tone': has('critical') ? 'bad' : has('warning') ? 'warn' : undefined,
    }, findingList(findings, view.address, findings.length === report.findings.length ? report.omitted : 0)) : [];
}

/** What the findings about backups mean for them. The controller owns the thresholds. */
export const BACKUP_PROBLEMS = {
    data: {RK062: 'Behind', RK063: 'Incomplete', RK064: 'Failing', RK065: 'Failing', RK066: 'Failed a check'},
    metadata: {RK060: 'Behind'},
};

/**
 * The first warning or critical finding about a backup.
 * @param {any} report The response of the `doctor` call.
 * @param {keyof typeof BACKUP_PROBLEMS} backup
 * @returns {{label: string, tone: Tone} | undefined}
 */
export function backupProblem(report, backup) {
    const labels = BACKUP_PROBLEMS[backup];
    const finding = report?.findings?.find(({code, severity}) => code in labels && severity !== 'notice');
    return finding && {label: labels[finding.code], tone: finding.severity === 'critical' || labels[finding.code] === 'Failing' ? 'bad' : 'warn'};
}
