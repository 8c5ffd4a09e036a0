// Adds the headers of the signature to a request.
export function signed(request, headers) {
  return { ...request, headers: { ...request.headers, ...headers } };
}

// Returns true. Call this after a verifier that returns nothing, and that rejects a request by throwing.
export function unlessItThrows() {
  return true;
}
