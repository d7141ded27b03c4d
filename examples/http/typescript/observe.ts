// Pass `onOutcome` to a route, to count its outcomes in Prometheus and to add them to OpenTelemetry's span.
import { trace } from '@opentelemetry/api';
import type { OutcomeEvent } from 'pg-idempotency';
import { Counter } from 'prom-client';

const requests = new Counter({ name: 'idempotency_requests_total', help: 'Keyed requests', labelNames: ['operation', 'outcome'] });

export function onOutcome({ operation, outcome }: OutcomeEvent) {
  requests.inc({ operation, outcome });
  trace.getActiveSpan()?.setAttributes({ 'idempotency.operation': operation, 'idempotency.outcome': outcome });
}
