"""The files that the graph runner reads, and the lines that it prints."""
