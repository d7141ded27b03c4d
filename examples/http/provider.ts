/**
 * Calls the payment provider, and returns the ID of the charge, or undefined if the provider has refused it.
 * A thrown error means that the card may or may not have been charged.
 */
export async function charge(providerKey: string, cents: number): Promise<string | undefined> {
  const response = await fetch(process.env.PROVIDER_URL!, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', 'Idempotency-Key': providerKey },
    body: JSON.stringify({ cents }),
    signal: AbortSignal.timeout(20_000),
  });
  if ([400, 402, 422].includes(response.status)) return undefined;
  if (!response.ok) throw new Error(`the provider returned ${response.status}`);
  return ((await response.json()) as { id: string }).id;
}

/** Returns the ID of the charge that was made with this key, or undefined if the provider has made none. */
export async function findCharge(providerKey: string): Promise<string | undefined> {
  const query = new URLSearchParams({ key: providerKey });
  const response = await fetch(`${process.env.PROVIDER_URL}?${query}`, { signal: AbortSignal.timeout(20_000) });
  if (!response.ok) throw new Error(`the provider returned ${response.status}`);
  return ((await response.json()) as { id: string }[])[0]?.id;
}
