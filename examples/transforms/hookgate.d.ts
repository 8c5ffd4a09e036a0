// The types of a forward's `transform`, for editors. Copy this file beside a script, and write above the function:
//
//   /** @type {import('./hookgate').Transform} */
//
// docs/reference/transformations.md has the details.

/** Returns what to send, or `null` to skip the event. `env` has the values of `transform_env`. */
export type Transform<Body = any> = (
  event: Event<Body>,
  env: Record<string, string>,
) => Result | null | Promise<Result | null>;

export interface Event<Body = any> {
  /** The parsed JSON or form, and `undefined` for any other body. An integer beyond 2^53 is a BigInt. */
  body: Body;
  /** The body, read in its character set. */
  readonly text: string;
  readonly bytes: Uint8Array;
  /** Names are in lower case. */
  headers: Record<string, string>;
  /** A repeated name has a list. */
  query: Record<string, string | string[]>;
  method: string;
  /** The path below the source. */
  path: string | null;
  readonly type: string | null;
  /** The provider's id of the event. */
  readonly id: string | null;
  readonly deliveryId: string;
  /** The idempotency key, which is the same in every attempt. */
  key: string;
  readonly orderingKey: string | null;
  /** Present if the provider defines the object that the event describes. */
  readonly object?: { readonly type: string; readonly id: string; readonly account: string | null };
  readonly source: string;
  readonly tenant: string | null;
  /** Present if the source is an endpoint: its metadata at this attempt. */
  readonly metadata?: Record<string, unknown>;
  /** Present if the webhook never arrived, and hookgate fetched the event from the provider's API. */
  readonly fetched?: true;
  /** Present if the body contains an object that hookgate fetched for this attempt. */
  readonly objectFetched?: true;
  /** Present if this is a test event, which an operator made up. */
  readonly test?: true;
  /** Present if this event can't be ordered against another of its object. */
  readonly ambiguous?: true;
  /** Present if a later event of the key may have run before this one. */
  readonly outOfOrder?: true;
  /** Such as `2026-01-15T10:00:00.000Z`. */
  readonly receivedAt: string;
}

/** A file in the `body` of a multipart form. */
export interface FormFile {
  filename?: string;
  type?: string;
  bytes: Uint8Array;
}

export type Scalar = string | number | bigint | boolean | Date;

/** What is left out stays as it was. */
export interface Result {
  /** A string or a Uint8Array is sent as it is, `null` as no body, URLSearchParams as a form, and anything else as JSON. */
  body?: unknown;
  /** `null` removes a header. */
  headers?: Record<string, Scalar | Scalar[] | null | undefined>;
  method?: string;
  path?: string | null;
  query?: string | URLSearchParams | Record<string, Scalar | Scalar[] | null | undefined> | null;
  /** For a queue: the key by which it keeps order. */
  key?: Scalar | null;
  /** For a queue: the subject, routing key, topic or stream. */
  subject?: string | null;
  /** For a command: its arguments. */
  args?: Scalar[];
}
