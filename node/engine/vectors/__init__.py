"""Vector sets: named vectors with similarity search."""
