"""Seeded batches of random, damaged and large bodies.

As a program, prints the checksum of each batch's digests, for the package that is on PYTHONPATH.
"""

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256
from typing import TypeVar

from pg_idempotency.http import body_digest

T = TypeVar("T")

ESCAPES = r"\" \\ \/ \b \f \n \t \u0000 \u0001 \u0022 \u005c \u0061 \u007F \u00E9 \ud83d \uDE00 \ud83d\ude00 \\u0001"
CHARACTERS = [*"aabAB_ !#[]{}:,,~\x7f\x80éß€\u2028\uffff😀", "-0", "u0001", *ESCAPES.split()]
LITERALS = [*"0 -0 -0.0 7 -7 1.0 1.50 1e2 1E+2 1e999 9007199254740993 true false null".split(), "9" * 30]
RARE = ["NaN", "-Infinity", "01", "1.", ".5", "tru", "1 2", "", '"\\x"', '"\\u12"', '"\n"', "\x0c1", "9" * 5000]
DAMAGE = [*(bytes([byte]) for byte in b'"\\,:[]{}0.e- \0\x0b\xff\xc3\x80'), b"", b",,", b"\xed\xa0\x80"]
NESTINGS = [("[", "]"), ('{"a":', "}"), ('["  ",', ",2]"), ('{"b":0,"a":', ',"c":0}')]


class Generator:
    """Uses only `Random.random`, whose sequence is the same in every version of Python."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed).random

    def below(self, limit: int) -> int:
        return int(self._random() * limit)

    def pick(self, choices: Sequence[T]) -> T:
        return choices[self.below(len(choices))]

    def space(self) -> str:
        return self.pick(["", "", "", "", " ", "\r\n\t"])

    def alphabet(self) -> Sequence[str]:
        return self.pick(["abc", "ab é", [self.pick(CHARACTERS) for _ in range(3)], CHARACTERS])

    def string(self, alphabet: Sequence[str]) -> str:
        return '"' + "".join(self.pick(alphabet) for _ in range(self.pick([0, 1, 1, 2, 3, 12]))) + '"'

    def value(self, depth: int, names: Sequence[str], texts: Sequence[str], literals: Sequence[str]) -> str:
        kind = self.below(5 if depth else 2)
        if kind < 2:
            return self.space() + (self.string(texts) if kind else self.pick(literals)) + self.space()
        items = [self.value(depth - 1, names, texts, literals) for _ in range(self.below(7))]
        if kind == 2:
            return f"[{','.join(items)}{self.space()}]{self.space()}"
        return "{" + ",".join(f"{self.space()}{self.string(names)}{self.space()}:{item}" for item in items) + "}"

    def document(self) -> bytes:
        literals = LITERALS if self.below(10) else [*LITERALS, self.pick(RARE)]
        return self.value(3, self.alphabet(), self.alphabet(), literals).encode()

    def damage(self, body: bytes) -> bytes:
        position = self.below(len(body) + 1)
        return body[:position] + self.pick(DAMAGE) + body[position + self.below(2) :]


def random_documents(generator: Generator) -> Iterator[bytes]:
    return (generator.document() for _ in range(300))


def damaged_documents(generator: Generator) -> Iterator[bytes]:
    yield from (generator.damage(generator.document()) for _ in range(300))
    for body in b'[[1],{"a":"b"},["c d",2]]', b'[{"a":[1],"b":{"c":2},"d":"e"},3,4]':
        for position in range(len(body)):
            yield from (body[:position] + damage + body[position:] for damage in (b",", b"]", b"}", b'"'))
            yield body[:position]


def deep_documents(generator: Generator) -> Iterator[bytes]:
    """Nests values around the limit of 200 levels. A duplicate name may replace a value that is too deep."""
    for opening, closing in NESTINGS:
        for depth in range(197, 202):
            nested = opening * depth + generator.pick(["1", "[]", "[1]", '{"a":{}}']) + closing * depth
            yield from (f'["{"x " * 400}",{nested},1]'.encode(), f'{{"a":{nested},"a":1}}'.encode())


def large_documents(generator: Generator) -> Iterator[bytes]:
    """Exceeds 256 kB with many random items, so that pieces of the real size end at every kind of token."""
    for names, texts in ("abcdefgh", "ab, []:"), (CHARACTERS[:26], CHARACTERS[:26]), ("abé", [r"\"", r"\\", "a"]):
        items = [generator.value(2, names, texts, LITERALS) for _ in range(200)]
        elements, members, size = [], [], 0
        while size < 270_000:
            elements.append(item := generator.pick(items))
            members.append(f'"{generator.pick(names)}{generator.below(2000)}":{item}')
            size += len(item)
        array, mapping = f"[{','.join(elements)}]".encode(), f"{{{','.join(members)}}}".encode()
        yield from (array, b'{"z":%b,"a":0}' % mapping, generator.damage(array), mapping[:-1] + b",}")
    # The prefix moves each token across the end of a string's first part.
    for token in "é", "😀", "\x7f", r"\ud83d\ude00", r"\ud83d", r"\\", r"\"", r"\\u0041":
        strings = [f'"{"x" * length}{token * 3}":0' for length in range(242, 258)]
        objects = ",".join("{" + string + "}" for string in strings)
        yield from (("{" + string + "}").encode().ljust(263_000) for string in strings)
        yield f'{{"{token * 20_000}":[{objects}],"a":"{token * 20_000}"}}'.encode().ljust(263_000)


def forms(generator: Generator) -> Iterator[bytes]:
    tokens = [*(bytes([byte]) for byte in b"aab&&==%+* 4fF/-~\n\xff"), b"%2F", b"%2f", b"%20", b"%C3%A9"]
    yield from (b"".join(generator.pick(tokens) for _ in range(generator.below(20))) for _ in range(300))
    yield from (b"a=%%%02X&%%%02x" % (byte, byte) for byte in range(256))
    yield from (b"a=%b%b" % (b"x" * (65532 + shift), b"%2F%C3+" * 3) for shift in range(8))


BATCHES: dict[str, Callable[[Generator], Iterable[bytes]]] = {
    "random": random_documents,
    "damaged": damaged_documents,
    "deep": deep_documents,
    "large": large_documents,
    "forms": forms,
}


def checksum(batch: str) -> str:
    media = "application/x-www-form-urlencoded" if batch == "forms" else "application/json"
    digests = (body_digest(media, body) for body in BATCHES[batch](Generator(17)))
    return sha256("".join(digests).encode()).hexdigest()[:32]


if __name__ == "__main__":
    print({batch: checksum(batch) for batch in BATCHES})
