"""Keys, fingerprints, responses and the recovery of attempts, independent of any framework."""

from ._attempt.recovery import NOT_YET, NotYet, Recovered, RecoveryCounts, UnsettledAttempt, recover_attempts
from ._attempt.resolve import RUN_AGAIN, RunAgain, resolve_attempt
from ._http.fingerprint import Part, body_digest, fingerprint, multipart_digest
from ._http.key import parse_key
from ._http.problem import problem
from ._http.stored import Response

__all__ = [
    "NOT_YET",
    "RUN_AGAIN",
    "NotYet",
    "Part",
    "Recovered",
    "RecoveryCounts",
    "Response",
    "RunAgain",
    "UnsettledAttempt",
    "body_digest",
    "fingerprint",
    "multipart_digest",
    "parse_key",
    "problem",
    "recover_attempts",
    "resolve_attempt",
]
