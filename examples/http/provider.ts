import { Result } from 'pg-idempotency';

/** Calls the payment provider. A thrown error means that the card may or may not have been charged. */
export async function charge(providerKey: string, cents: number): Promise<Result<{ charge?: string; error?: string }>> {
  const response = await fetch(process.env.PROVIDER_URL!, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', 'Idempotency-Key': providerKey },
    body: JSON.stringify({ cents }),
    signal: AbortSignal.timeout(20_000),
  });
  if (response.status === 402) return new Result({ error: 'card declined' }, { httpStatus: 402, refused: true });
  if (!response.ok) throw new Error(`the provider returned ${response.status}`);
  const { id } = (await response.json()) as { id: string };
  return new Result({ charge: id }, { httpStatus: 201 });
}
