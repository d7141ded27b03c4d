"""The progress of a request that runs in a SQLAlchemy session."""

from enum import Enum, auto


class Stage(Enum):
    """The last step that a request has reached. The transaction can end at any of them."""

    CONNECTING = auto()
    RESERVING = auto()
    """The transaction has at most the reservation. A replay ends here."""
    HANDLING = auto()
    """The key is reserved, and the handler may have run."""
    STORED = auto()
    """The response has been written to the key's record, but may not have committed yet."""
