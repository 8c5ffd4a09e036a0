// Tells a Discord channel about a new GitHub issue.
// https://discord.com/developers/docs/resources/webhook#execute-webhook

const SUPPRESS_EMBEDS = 4;

/**
 * Keeps someone else's text from being read as Markdown, a link or a mention. Discord takes 2,000 characters in all.
 * @param {string} text
 */
function plain(text) {
  const line = [...text.replace(/\s+/g, ' ')].slice(0, 300).join('');
  return line.replace(/[\\*_~`|<>[\]()#@:-]/g, '\\$&');
}

/** @type {import('./hookgate').Transform} */
export default function (event) {
  const { issue, repository } = event.body;
  const content = `New issue ${issue.number} in ${plain(repository.full_name)}: ${plain(issue.title)}`;
  return {
    // Without `wait`, Discord answers before it has saved the message, and reports no failure.
    query: { wait: 'true' },
    body: { content, allowed_mentions: { parse: [] }, flags: SUPPRESS_EMBEDS },
  };
}
