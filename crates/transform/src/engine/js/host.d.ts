/** What ../host.rs offers. All of it is about the event that is being transformed. */
export interface Host {
  /** The body, with U+FFFD for whatever is not UTF-8. */
  text(): string;
  bytes(): Uint8Array;
  /** The text that may be the event's JSON. */
  document(): string;
  /** Parses that text without making a string of it. `undefined` if its numbers need care. */
  parsePlain(): unknown;
  /** The names and values of a part, as JSON. `null` for the form of a body that is none. */
  pairs(part: 'form' | 'query' | 'headers'): string;
  /** False if JavaScript surely writes each number of this JSON as it stands there. */
  hasOddNumber(json: string): boolean;
  now(): number;
  random(): number;
  isLogging(): boolean;
  log(line: string): void;
}

// The engine has these, and TypeScript's library for ES2023 does not.
declare global {
  interface JSON {
    rawJSON(text: string): { rawJSON: string };
    isRawJSON(value: unknown): value is { rawJSON: string };
  }
  interface String {
    toWellFormed(): string;
  }
  interface Uint8Array {
    toBase64(): string;
  }
}
