// Sends a job's email with Nodemailer. In worker.ts, call attemptMail() in place of attempt().

import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import addressparser from 'nodemailer/lib/addressparser';
import MailComposer from 'nodemailer/lib/mail-composer';
import SMTPConnection from 'nodemailer/lib/smtp-connection';
import type pg from 'pg';
import { attempt, NotPerformedError, Result } from 'pg-idempotency';
import type { Mail } from './queues.js';

const { SMTP_HOST: host, SMTP_PORT: port = 587, SMTP_USER: user, SMTP_PASSWORD: pass } = process.env;
const TIMEOUTS = { connectionTimeout: 20_000, greetingTimeout: 20_000, socketTimeout: 20_000 };

// A transport's sendMail() throws the same error, with command 'CONN', for a connection that is lost before the message
// and after it. With SMTPConnection, the stream shows whether the message has begun.
async function send(envelope: SMTPConnection.Envelope, message: Buffer) {
  const stream = Readable.from(message);
  const smtp = new SMTPConnection({ host, port: Number(port), requireTLS: true, ...TIMEOUTS });
  const failure = new Promise((_, reject) => smtp.on('error', reject));
  try {
    await Promise.race([failure, promisify(smtp.connect).call(smtp)]);
    await Promise.race([failure, promisify(smtp.login).call(smtp, { user, pass })]);
    await Promise.race([failure, promisify(smtp.send).call(smtp, envelope, stream)]);
    return new Result(null);
  } catch (error) {
    const { command, response = '', responseCode = 0 } = error as SMTPConnection.SMTPError;
    // Only an unknown mailbox is final. Another 5xx can mean a used-up quota.
    if (command === 'RCPT TO' && response.startsWith('5.1.1 ', 4)) {
      return new Result('no such mailbox', { httpStatus: 422, refused: true });
    }
    if (stream.readableDidRead && responseCode < 400) throw error; // The email may have been sent.
    throw new NotPerformedError(String(error), { cause: error });
  } finally {
    smtp.close();
  }
}

export async function attemptMail(pool: pg.Pool, jobId: string, mail: Mail) {
  const to = mail.to.trim();
  const fields = { from: 'shop@example.com', to, subject: 'Your order', text: mail.text };
  const composed = new MailComposer(fields).compile();
  const envelope = composed.getEnvelope();
  // Nodemailer reports success if the server accepts any of the recipients, and its parser drops stray text.
  const written = /^(?:[^<]*<(\S+)>|(\S+))$/.exec(to);
  if (!written || envelope.to.length !== 1 || addressparser(to)[0].address !== (written[1] ?? written[2])) {
    throw new Error('an email needs exactly one valid recipient, as address or Name <address>');
  }
  const message = await composed.build();
  // The request is the job's arguments, because the rendered message differs on a retry.
  return attempt(pool, 'mail', 'send-mail:v1', jobId, mail, () => send(envelope, message));
}
