"""The basics that all types use: memory, records, tables, numbers and patterns."""
