// Turns a provider's own types into a map from hookgate's event types to payloads.

/** `Events` is such a map already, or a union whose members have a `type`, as `Stripe.Event` is. */
export type ByType<Events> = [Events] extends [{ type: string }] ? { [Event in Events as Event['type']]: Event } : Events;

/** An event type, `*`, or a prefix such as `invoice.*`. */
export type Pattern<Events> = (keyof Events & string) | `${string}*`;

export type Payload<Events, P> = string extends keyof Events ? Events[keyof Events]
  : Events[Extract<keyof Events, P extends `${infer Prefix}*` ? `${Prefix}${string}` : P>];

type Snake<Name> = Name extends `${infer Head}-${infer Rest}` ? `${Head}_${Snake<Rest>}` : Name;
type Dotted<Name> = Name extends `${infer Event}/${infer Action}` ? `${Event}.${Action}` : Name;

/** For `operations` of `@octokit/openapi-webhooks-types`. */
export type GitHubEvents<Operations> = {
  [Name in keyof Operations & string as Dotted<Snake<Name>>]:
    Operations[Name] extends { requestBody: { content: { 'application/json': infer Body } } } ? Body : never;
};

/** For `SlackEvent` of `@slack/types`: https://docs.slack.dev/apis/events-api/#callback-field */
export type SlackEvents<Events extends { type: string }> = {
  [Event in Events as Event['type']]: { team_id: string; api_app_id: string; event_id: string; event_time: number; event: Event };
};
