"""The baseline for Django: transaction mode's statements, with a hash of the raw body and no checks."""

import hashlib
import json
from collections.abc import Callable

from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse

RESERVE = "SELECT state, response, http_status FROM idempotency.reserve_request(%s, %s, %s, %s, '0 ms')"
COMPLETE = "SELECT state FROM idempotency.complete_request(%s, %s, %s, %s, %s)"
View = Callable[[HttpRequest], HttpResponse]


def middleware(get_response: View) -> View:
    def protect(request: HttpRequest) -> HttpResponse:
        key = ["ada", "http:v1", request.headers["Idempotency-Key"]]
        digest = hashlib.sha256(request.body).hexdigest()
        fingerprint = {"method": request.method, "path": request.get_full_path(), "body": digest}
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(RESERVE, [*key, json.dumps(fingerprint)])
            state, stored, status = cursor.fetchone()
            if state != "acquired":
                return HttpResponse(json.loads(stored), status=status, content_type="application/json")
            response = get_response(request)
            cursor.execute(COMPLETE, [*key, json.dumps(response.content.decode()), response.status_code])
            return response

    return protect
