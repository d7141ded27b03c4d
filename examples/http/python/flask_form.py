"""An HTML form for flask_app.py. A double click gets the first result, and a corrected form runs.

For brevity, the form has no CSRF token, which it needs if a cookie authenticates the customer.
"""

from uuid import uuid4

from flask import g, redirect, render_template_string, request
from flask.typing import ResponseReturnValue
from flask_app import Order, app, db, idempotent

PAGE = """<form method="post">
  <input type="hidden" name="key" value="{{ key }}">
  <input name="item" value="{{ item }}"> {{ error }}
  <button>Order</button>
</form>"""


@app.route("/order", methods=["GET", "POST"])
@idempotent(
    mode="transaction",
    key_from=lambda: request.form.get("key"),
    wait_timeout=10,  # A double click waits for the first result.
)
def order_form() -> ResponseReturnValue:
    item, error = request.form.get("item", ""), ""
    if request.method == "POST":
        if 0 < len(item) <= 20:
            order = Order(customer=g.customer, item=item)
            db.session.add(order)
            db.session.commit()
            return redirect(f"/orders/{order.id}", 303)
        error = "Enter 1 to 20 characters."
    page = render_template_string(PAGE, key=request.form.get("key") or uuid4().hex, item=item, error=error)
    # Without no-store, the Back button would show a form whose key is used up.
    return page, 422 if error else 200, {"Cache-Control": "no-store"}
