"""`once`, `consume`, `attempt` and the installer, which know nothing of HTTP."""
