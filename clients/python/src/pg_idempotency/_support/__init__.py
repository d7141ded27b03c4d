"""What every room uses: the log, and all that depends on the release of a library."""
