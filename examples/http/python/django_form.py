"""An HTML form in Django. A double click gets the first result, and a corrected form runs."""

from uuid import uuid4

from django import forms
from django.db import models
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template import RequestContext, Template
from django.views.decorators.cache import never_cache
from pg_idempotency.django import idempotent

PAGE = '<form method="post">{% csrf_token %}{{ form }}<button>Order</button></form>'


class FormOrder(models.Model):
    customer: "models.TextField[str, str]" = models.TextField()
    item: "models.TextField[str, str]" = models.TextField()

    class Meta:
        app_label, db_table = "shop", "orders"


class OrderForm(forms.Form):
    key = forms.CharField(widget=forms.HiddenInput, initial=lambda: uuid4().hex)
    item = forms.CharField(max_length=20)


# Put @login_required here. Without never_cache, the Back button would show a form whose key is used up.
@never_cache
@idempotent(
    scope=lambda request: request.user.pk,
    mode="transaction",
    key_from=lambda request: request.POST.get("key"),
    wait_timeout=10,  # A double click waits for the first result.
)
def order(request: HttpRequest) -> HttpResponse:
    form = OrderForm(request.POST if request.method == "POST" else None)
    if form.is_valid():
        created = FormOrder.objects.create(customer=str(request.user.pk), item=form.cleaned_data["item"])
        return HttpResponseRedirect(f"/orders/{created.pk}", status=303)
    page = Template(PAGE).render(RequestContext(request, {"form": form}))
    return HttpResponse(page, status=422 if form.errors else 200)
