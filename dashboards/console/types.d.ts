// Types for the JSDoc annotations that `make lint` checks. The daemon does not serve this file.

type Address = import('./address.js').Address;
type Tone = 'good' | 'warn' | 'bad' | 'info';
/** Anything that `h` accepts as a child. */
type Content = Node | string | number | false | null | undefined | Content[];
/** By the keys that `Page.ask` returned: a result, a Failure, or undefined while pending. */
type Responses = Record<string, any>;

/** What the application offers to a page. */
interface View {
    readonly address: Address;
    /** Page state that is not part of the URL. Reset on navigation. */
    readonly own: Record<string, any>;
    /** The session. */
    readonly me: any;
    readonly mayChange: boolean;
    /** The responses may no longer describe the cluster. */
    readonly isStale: boolean;
    redraw(): void;
    reload(): void;
    /** Updates the URL without reloading the page. */
    keep(changes: object): void;
    /** Shows a notification. */
    say(text: Content, kind?: string): void;
    /** Renders a response, its error, or a placeholder. */
    part(response: any, render: (result: any) => Content): any;
}

interface Page {
    title: string;
    /** The filters that apply to the page. */
    uses(address: Address): string[];
    ask(view: View): Record<string, Promise<any>>;
    view(data: Responses, view: View): Content;
    /** Refresh interval in milliseconds. */
    every?: number;
    /** Responses that the next refresh does not wait for. */
    patient?: string[];
    /** URL parameters that do not affect the requests. */
    chooses?: string[];
    /** A time range in the past needs no refresh. */
    isHistory?: boolean;
    /** The time range does not apply. */
    isAlwaysNow?: boolean;
    isNow?(address: Address): unknown;
}

// Newer than the library definitions of Debian 12's TypeScript.
interface Array<T> {
    toReversed(): T[];
    toSorted(compare?: (a: T, b: T) => number): T[];
    findLastIndex(test: (value: T) => unknown): number;
}
interface ObjectConstructor {
    groupBy(items: Iterable<any>, key: (item: any) => string): Record<string, any[]>;
}
interface MapConstructor {
    groupBy(items: Iterable<any>, key: (item: any) => any): Map<any, any[]>;
}

/** Defined once graph.js has loaded the chart library. */
declare var Dygraph: any;
