"""What both modes and all frameworks share about requests, responses and routes."""
