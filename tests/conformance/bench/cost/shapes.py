"""Seeded JSON requests. The cost of a request depends on its number and kind of values as much as on its size."""

import json
import random

WORDS = ["lamp", "brass", "größe", "the", "desk.\n", '"new"']


def row(generator, _):
    number = generator.randrange(10**6)
    return json.dumps({"sku": f"sku-{number}", "name": "brass desk lamp", "count": number % 9, "price": number / 100})


def paragraph(generator, size):
    return json.dumps(" ".join(generator.choices(WORDS, k=min(size // 14, 5000))), ensure_ascii=False)


def member(generator, _):
    return f'"key{generator.getrandbits(40):x}": {generator.randrange(10**6)}'


def chain(generator, size):
    depth = min(size // 20, generator.randrange(16, 51))
    return f'{{"id": {generator.randrange(99)}, "child": ' * depth + "null" + "}" * depth


# Each shape's container, and the function that returns one item of it.
SHAPES = {"rows": ("[]", row), "text": ("[]", paragraph), "object": ("{}", member), "nested": ("[]", chain)}


def request(shape, size):
    """Returns a JSON object on one line, with the member "item" and a little more than `size` bytes."""
    (opening, closing), item = SHAPES[shape]
    generator, items, length = random.Random(1), [], 26
    while length < size:
        items.append(item(generator, size))
        length += len(items[-1].encode()) + 2
    return f'{{"item": "lamp", "data": {opening}{", ".join(items)}{closing}}}'.encode()
