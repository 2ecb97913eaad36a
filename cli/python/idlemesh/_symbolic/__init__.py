"""Records what Python code does with counters, rates and texts, so that later steps need only repeat that."""
