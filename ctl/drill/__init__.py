"""`ctl drill`: rehearses failures under load."""
