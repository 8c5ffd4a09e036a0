// Maps refusal reasons to readable descriptions.

/** Descriptions of the common reasons. Other reasons are shown by their name. */
const REASONS = {
  signature_mismatch: 'The signature does not match',
  signature_missing: 'It has no signature',
  signature_malformed: 'The signature can’t be read',
  timestamp_too_old: 'It was signed too long ago',
  timestamp_in_future: 'It was signed in the future',
  unknown_source: 'No source has this URL',
  wrong_path: 'It went to a path that no source has',
  unknown_endpoint: 'No enabled endpoint has this URL',
  endpoints_unread: 'The endpoint could not be looked up in the database',
  endpoint_unreadable: 'The endpoint’s sealing key is missing',
  no_secret: 'There is no secret yet',
  secret_corrected: 'The secret was wrong, and has been corrected',
  command: 'It is a command that a wrong secret rejected',
  interaction: 'It is an interaction that a wrong secret rejected',
  duplicate: 'It has no id, and an identical request was accepted',
  dismissed: 'It is authentic, and was dismissed',
  wrong_url_key: 'The secret part of the URL is wrong',
  address_not_allowed: 'The sender’s address is not allowed',
  method_not_allowed: 'The provider does not use this method',
  too_large: 'The body is too large',
  not_durable: 'The database did not store the request in time',
  rate: 'The source’s limit was exceeded',
  peer_rate: 'The limit for one sender was exceeded',
};

export function reasonInWords(reason) {
  return REASONS[reason] ?? reason.replaceAll('_', ' ');
}
