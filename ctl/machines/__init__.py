"""Clusters that ctl has deployed on other machines, over ssh and under systemd."""
