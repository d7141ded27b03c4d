"""The statements, and the drivers that send them. Their errors are in the public module `errors`."""
