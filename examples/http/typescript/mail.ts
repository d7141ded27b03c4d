/** Stands in for a mail service: prints the message, and throws if the address is invalid. */
export async function sendInvitation(email: string): Promise<void> {
  if (!email.includes('@')) throw new Error('the mail service has rejected the address');
  console.log(`invitation sent to ${email}`);
}
