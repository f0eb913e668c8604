"""What the verbs of all folders share."""
