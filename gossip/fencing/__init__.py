"""Reasons for a node not to serve, which `gossip.health` combines."""
