"""What every change needs: its lock, its journal and its context."""
