"""The runtime for scripts, written against Lua's C API: see node/scripting/README.md."""
