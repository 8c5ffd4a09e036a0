// Tells a Microsoft Teams channel about a new GitHub release, through a workflow that starts with a webhook request.
// https://learn.microsoft.com/connectors/teams/#microsoft-teams-webhook

/**
 * Unlike a `TextBlock`, a `TextRun` reads no Markdown: https://adaptivecards.io/explorer/TextRun.html
 * @param {string} text
 * @param {'Default' | 'Bolder'} weight
 */
function paragraph(text, weight) {
  // A card would read {{DATE(…)}} and {{TIME(…)}} as functions, and Teams <at>…</at> as a mention.
  const plain = [...text].slice(0, 1000).join('').replace(/\{(?=\{)|</g, '$&\u200b');
  return { type: 'RichTextBlock', inlines: [{ type: 'TextRun', text: plain, weight }] };
}

/** @type {import('./hookgate').Transform} */
export default function (event) {
  const { release, repository } = event.body;
  const body = [
    paragraph(`${repository.full_name} ${release.tag_name} is released`, 'Bolder'),
    paragraph(release.name || release.tag_name, 'Default'),
  ];
  const content = { type: 'AdaptiveCard', version: '1.2', body };
  return { body: { type: 'message', attachments: [{ contentType: 'application/vnd.microsoft.card.adaptive', content }] } };
}
