"""A function for the option on_outcome that feeds Prometheus and OpenTelemetry."""

from opentelemetry import trace
from pg_idempotency import OutcomeEvent
from prometheus_client import Counter

REQUESTS = Counter("idempotency_requests", "Keyed requests", ["operation", "outcome"])


def observe(event: OutcomeEvent) -> None:
    REQUESTS.labels(event.operation, event.outcome).inc()
    span = trace.get_current_span()
    span.set_attributes({"idempotency.operation": event.operation, "idempotency.outcome": event.outcome})
