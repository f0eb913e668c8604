apiVersion: v2
name: shoal
description: A Redis-compatible sharded cluster that forms and repairs itself
version: 0.1.0
