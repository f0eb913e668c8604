"""The data set as services see it: a Python interface to the databases and values that the engine stores."""
