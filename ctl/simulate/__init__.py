"""`ctl simulate`: predicts the effect of failures."""
