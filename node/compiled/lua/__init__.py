"""What scripts run in, written against the C interface of Lua: see node/scripting/README.md."""
