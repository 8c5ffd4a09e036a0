// Wraps any event as a CloudEvent in structured mode.
// https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/formats/json-format.md

/** @type {import('./hookgate').Transform} */
export default function (event) {
  const data =
    event.body === undefined
      ? { datacontenttype: event.headers['content-type'], data_base64: event.bytes.toBase64() }
      : { datacontenttype: 'application/json', data: event.body };
  const cloudEvent = {
    specversion: '1.0',
    // Not every provider gives each event an id. The downstream key is unique, and the same in every attempt.
    id: event.key,
    source: `/hookgate/${event.source}`,
    type: event.type || 'webhook',
    subject: event.orderingKey || undefined,
    time: event.receivedAt,
    ...data,
  };
  return { headers: { 'content-type': 'application/cloudevents+json' }, body: cloudEvent };
}
