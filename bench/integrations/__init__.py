"""How fast other systems' data gets in and out."""
