"""What every change needs, from its plan to its journal: `apply`, `resume` and `rollback`."""
