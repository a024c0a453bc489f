"""The view that answers the hub's calls."""

from django.db import connections, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import URLPattern, re_path
from django.views.decorators.csrf import csrf_exempt

from .._http import MAX_BODY_BYTES, TOO_LARGE
from .._receiver import Receiver
from .._webhooks import Verifier


def receiver_urls(receiver: Receiver) -> tuple[list[URLPattern], None, None]:
    """Serves a receiver below a prefix: `path("hub/", receiver_urls(receiver))`."""
    verifier = Verifier(receiver._secrets)

    @csrf_exempt
    def view(request: HttpRequest) -> HttpResponse:
        # `request.body` has a lower limit than a message.
        body = request.read(MAX_BODY_BYTES + 1)
        headers = {name.lower(): value for name, value in request.headers.items()}
        response = TOO_LARGE if len(body) > MAX_BODY_BYTES else receiver._handle(verifier, headers, body)
        return HttpResponse(response.body, status=response.status, headers=dict(response.headers()))

    # The signature authenticates the call. Django before 5.1 lacks `login_not_required`.
    vars(view)["login_required"] = False

    # With ATOMIC_REQUESTS, a message would be recorded as handled before its commit.
    for alias in connections:
        view = transaction.non_atomic_requests(alias)(view)
    return [re_path("", view)], None, None
